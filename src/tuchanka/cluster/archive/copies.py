"""Finds the copies that an instance has before a recovery, and tidies up the copies that a recovery leaves."""

from collections.abc import Collection, Sequence
from dataclasses import replace

from tuchanka.base.errors import DeploymentError, MachineError
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.cluster.state import ClusterState
from tuchanka.machines.base import Node
from tuchanka.node.archive.restore import (
    abandon_recovery,
    has_old_data,
    locate_copy,
)
from tuchanka.node.postgres import storage
from tuchanka.node.postgres.controldata import ControlData, parse_controldata
from tuchanka.node.postgres.data_files import handle
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

# Prints nothing for a half-rewritten directory, or one without a whole control file. Any other failure is an error.
CONTROL = """
[ ! -e "$1" ] && [ -s "$3/global/pg_control" ] || exit 0
bytes=$(stat -c %s "$3/global/pg_control") || exit
[ "$bytes" -lt 512 ] || LC_ALL=C "$2/pg_controldata" -D "$3"
"""


def leave_nodes_out(instance: Instance, away: Collection[str]) -> Instance:
    """Return the instance as it is without these nodes, or raise ``MachineError`` if it has no other node. Pure."""
    if not (nodes := tuple(node for node in instance.nodes if node not in away)):
        raise MachineError(f"no node of {instance.name} can be reached", hint=f"bring {instance.home} back")
    return replace(instance, nodes=nodes, home=instance.home if instance.home in nodes else nodes[0])


def list_reachable(state: ClusterState, instance: Instance, node: str) -> list[str]:
    """Return ``node``, and the instance's other nodes that answer."""
    away = {other.name for other in state.nodes if other.power == "off" or other.silent} - {node}
    return [other for other in instance.nodes if other not in away]


async def read_copies(deployment: Deployment, instance: Instance, nodes: Sequence[str]) -> dict[str, ControlData]:
    """Return node → control data, for the copies that could be started, or that a recovery has set aside."""

    async def read_control(machine: Node) -> str:
        paths = await locate_copy(machine, instance.paths)
        command = ["sh", "-c", CONTROL, "control", paths.rewinding, paths.programs, paths.data]
        return (await machine.run(command, user="postgres")).stdout.strip()

    outputs = zip(nodes, await together(*(read_control(deployment.machine(node)) for node in nodes)), strict=True)
    return {node: parse_controldata(text, where=node) for node, text in outputs if text}


async def put_others_aside(deployment: Deployment, instance: Instance, recovered_node: str) -> None:
    """Rename the data directory to ``.old`` on all nodes but ``recovered_node``, replacing an earlier ``.old``.

    That data may be ahead of the archive on the recovered timeline.
    """
    paths = instance.paths

    async def put_aside(node: Node) -> None:
        # Without a data directory, an interrupted run has already moved the data aside, and that data has to stay.
        if (await node.run(["test", "-e", paths.data], check=False)).status == 0:
            await handle(node, paths, "drop-old")
        await handle(node, paths, "put-aside")
        await storage.remove(node, paths.rewinding)

    await together(*(put_aside(deployment.machine(name)) for name in instance.nodes if name != recovered_node))


async def abandon_recoveries(deployment: Deployment, cluster: Cluster, node: str, note: Note) -> None:
    """Undo a node's unfinished recoveries; raise ``DeploymentError`` if no node that answers has the old data."""
    machine = deployment.machine(node)
    for instance in cluster.instances:
        paths = instance.paths
        if node not in instance.nodes:
            continue
        is_marked = (await machine.run(["test", "-e", paths.rewinding], check=False)).status == 0
        if not (is_marked or await has_old_data(machine, paths)):
            continue
        reachable = list_reachable(await stack_of(cluster).observe(deployment, cluster), instance, node)
        if not await read_copies(deployment, instance, reachable):
            what = f"the recovery of {instance.name} has not finished, and no other node that answers has a copy"
            raise DeploymentError(what, where=node, hint="repeat the recovery", code="no-usable-data")
        note(f"removing the unfinished recovery of {instance.name} from {node}")
        await abandon_recovery(machine, paths)
