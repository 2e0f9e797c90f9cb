"""Pacemaker's part in ``data_from`` and ``hand-back``: see ``contract.single_server``.

Pacemaker's first probe finds each server in its role, and PAF's probe gives a running primary the highest score.
"""

from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate import control
from tuchanka.stacks.pacemaker.render import helpers
from tuchanka.topology.types import Cluster, Instance

# Arguments: the helpers' units. They outlast Pacemaker, and first aid would restart a server that stops.
STOP_HELPERS = """\
for unit; do ! systemctl is-active --quiet "$unit" || systemctl stop "$unit"; done
! systemctl is-enabled --quiet sbd || systemctl disable --quiet sbd
"""
name_slot = helpers.slot_name


def start_options(instance: Instance) -> str:
    """Return none: PAF starts a server with its files."""
    del instance
    return ""


def render_roles(deployment: Deployment) -> str:
    """Return none: a restore creates the role for its rewind."""
    del deployment
    return ""


async def take_over(deployment: Deployment, cluster: Cluster, note: Note) -> None:
    """Start Pacemaker on all nodes, and wait for the VIPs, by which the standbys connect."""

    def has_addresses(state: PacemakerState) -> bool:
        placed = {vip.name for vip in state.vips if vip.nodes}
        return all(instance.primary_vip.name in placed for instance in cluster.instances if instance.has_vip)

    await control.start(deployment, cluster)
    await control.wait_healthy(deployment, cluster, note=note, unless=has_addresses)


async def let_go(deployment: Deployment, cluster: Cluster) -> None:
    """Stop Pacemaker, Corosync and the helpers."""
    nodes = deployment.nodes(cluster)
    await control.stop_nodes(cluster, nodes)
    await together(*(node.run(["sh", "-ec", STOP_HELPERS, "systemctl", *helpers.SERVICES]) for node in nodes))
