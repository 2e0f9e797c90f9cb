"""Pacemaker's part in ``data_from`` and ``hand-back``: see ``contract.single_server``.

Pacemaker's first probe finds each server in its role, and gives a running primary the highest score.
"""

import re

from tuchanka.base.files import File
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.machines.base import Node
from tuchanka.node.common import files as rejoin
from tuchanka.node.pair.commits import is_too_old
from tuchanka.node.pair.settings import PairFiles
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate import control
from tuchanka.stacks.pacemaker.render import helpers
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

# Arguments: the helpers' units. They outlast Pacemaker, and first aid would restart a server that stops.
STOP_HELPERS = """\
for unit; do ! systemctl is-active --quiet "$unit" || systemctl stop "$unit"; done
! systemctl is-enabled --quiet sbd || systemctl disable --quiet sbd
"""
name_slot = helpers.slot_name


def start_options(instance: Instance) -> str:
    """Return no extra postgres options: the resource agent starts a server with its configuration files alone."""
    return ""


def render_roles(deployment: Deployment, instance: Instance) -> str:
    """Return no SQL: Pacemaker needs no roles of its own, since a restore creates the role for its rewind."""
    return ""


def is_release_too_old(instance: Instance, version_number: int) -> bool:
    """Say whether the instance is a pair whose PostgreSQL release can commit without its standby after a restart."""
    return instance.is_pair and is_too_old(version_number)


async def prepare_restart(deployment: Deployment, instance: Instance) -> None:
    """Before a single server joins a synchronous pair, let it commit without a standby until pair-keeper starts.

    The files that record which copy is complete are deleted, so the standby can't be promoted before the daemon
    pair-keeper has confirmed that it has every commit. Other instances need nothing.
    """
    if instance.is_pair:
        await together(*(_remove_marks(deployment.machine(node), instance) for node in instance.nodes))
        alone = File("synchronous_standby_names = ''\n")
        await deployment.machine(str(instance.data_from)).put({PairFiles(instance.name).names: alone})


async def clear_node(node: Node, instance: Instance) -> None:
    """On a node that leaves tuchanka's control, stop the automatic rejoin; delete its and pair-keeper's state."""
    await node.run(["sh", "-ec", STOP_HELPERS, "systemctl", rejoin.TIMER, rejoin.UNIT])
    await node.run(["systemctl", "reset-failed", rejoin.UNIT], check=False)  # it fails unless the unit is loaded
    await node.run(["rm", "-rf", rejoin.KEPT, rejoin.RUNTIME, PairFiles(instance.name).names])
    await _remove_marks(node, instance)


async def _remove_marks(node: Node, instance: Instance) -> None:
    """Delete the node's files that record which copy of a synchronous pair has all commits, and which wins a tie."""
    files = PairFiles(instance.name)
    script = 'rm -f "$1/$2".* "$3"; [ ! -d "$1" ] || sync "$1"'
    await node.run(["sh", "-ec", script, "marks", files.kept, instance.name, files.preferred])


async def take_over(deployment: Deployment, cluster: Cluster, note: Note) -> None:
    """Start Pacemaker over the running servers, and wait for the VIPs, through which the standbys connect."""

    def has_addresses(state: PacemakerState) -> bool:
        placed = {vip.name for vip in state.vips if vip.nodes}
        return all(instance.primary_vip.name in placed for instance in cluster.instances if instance.has_vip)

    await control.start(deployment, cluster)
    await control.wait_healthy(deployment, cluster, note=note, unless=has_addresses)


async def let_go(deployment: Deployment, cluster: Cluster) -> None:
    """Stop Pacemaker, Corosync and tuchanka's daemons on all nodes; in maintenance, PostgreSQL keeps running."""
    nodes = deployment.nodes(cluster)
    await control.stop_nodes(cluster, nodes)
    units = (*helpers.SERVICES, rejoin.TIMER, rejoin.UNIT)
    await together(*(node.run(["sh", "-ec", STOP_HELPERS, "systemctl", *units]) for node in nodes))


async def retire_voter(machine: Node, *, is_witness: bool) -> None:
    """Disable corosync-qnetd, or a node's sbd; delete a node's Pacemaker state, which has fencing parameters."""
    if is_witness:
        await machine.run(["systemctl", "disable", "--quiet", "--now", "corosync-qnetd"])
    else:
        await machine.run(["sh", "-ec", f"{STOP_HELPERS}find /var/lib/pacemaker /var/lib/corosync -type f -delete"])


async def list_witnessed(witness: Node) -> set[str]:
    """Return the clusters that are connected to the quorum device."""
    script = "! systemctl is-active --quiet corosync-qnetd || corosync-qnetd-tool -l"
    return {*re.findall(r'^Cluster "(.*)":', (await witness.run(["sh", "-c", script])).stdout, re.MULTILINE)}
