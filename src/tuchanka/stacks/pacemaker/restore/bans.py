"""Keeps single copies stopped during a recovery, while their nodes and the other instances go on.

A ban is in Pacemaker's configuration, so it outlives the command, and a node's own rejoin respects it.
"""

import re
from collections.abc import Collection

from tuchanka.base.runner import Runner
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.node.crm import CIB
from tuchanka.node.postgres import pg_ctl
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate import control
from tuchanka.topology.types import Cluster

PREFIX = "tuchanka-recovery."
LIFT_ALL = (
    f"! grep -qsF {PREFIX} {CIB} || "
    f"""CIB_file={CIB} cibadmin --delete-all --force --xpath "//rsc_location[starts-with(@id, '{PREFIX}')]" """
)
"""For a node on which Pacemaker does not run."""


def _render_ban(instance: str, node: str) -> str:
    return f'<rsc_location id="{PREFIX}{instance}.{node}" rsc="{instance}-clone" node="{node}" score="-INFINITY"/>'


async def read_bans(deployment: Deployment, state: PacemakerState) -> set[tuple[str, str]]:
    """Return the instance and the node of each ban; none if Pacemaker runs nowhere."""
    for node in (node for node in state.nodes if node.stack_running and node.online and not node.silent):
        shown = await deployment.machine(node.name).run(["cibadmin", "--query", "--scope=constraints"], check=False)
        if not shown.status:
            return {*re.findall(rf'id="{PREFIX}([^."]+)\.([^"]+)"', shown.stdout)}
    return set()


async def ban_copies(
    deployment: Deployment, cluster: Cluster, instance: str, nodes: Collection[str], note: Note
) -> None:
    """Ban the copies in one change, so that none is promoted meanwhile, and wait until they have stopped.

    A server on a node without a running Pacemaker is stopped directly.
    """
    bans = "".join(_render_ban(instance, node) for node in nodes)
    command = ["cibadmin", "--modify", "--scope=constraints", "--xml-text", f"<constraints>{bans}</constraints>"]
    await (await control.find_contact(deployment, cluster)).machine.run(command)
    for node in map((await observe(deployment, cluster)).node, nodes):
        if node.power == "on" and not (node.silent or node.stack_running):  # a rejoin starts its standby first
            await pg_ctl.stop(deployment.machine(node.name), cluster.instance(instance).paths, check=False)

    def find_running(state: PacemakerState) -> str:
        copies = (copy for copy in state.instance(instance).copies if copy.node in nodes)
        running = (copy.node for copy in copies if copy.role != "stopped" or copy.in_recovery is not None)
        return next((f"{instance} still runs on {node}" for node in running), "")

    await control.wait_for(deployment, cluster, find_running, f"the stop of {instance}", note)


async def lift_ban(contact: Runner, instance: str, node: str) -> None:
    """Let Pacemaker start a copy again; safe to repeat."""
    await contact.run(["cibadmin", "--delete", "--scope=constraints", "--xml-text", _render_ban(instance, node)])
