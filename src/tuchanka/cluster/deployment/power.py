"""Powers a cluster's machines on, and finds out which nodes stay away."""

from tuchanka.base.errors import DeadlineExceeded, MachineError, TuchankaError
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node, make_ready
from tuchanka.topology.types import Cluster


async def switch_on(deployment: Deployment, cluster: Cluster) -> tuple[str, ...]:
    """Switch the cluster's machines on, and return the nodes that don't come up.

    Raises:
        MachineError, DeadlineExceeded: none does, or the witness doesn't.
    """
    failed: dict[str, TuchankaError] = {}

    async def on_machine(machine: Node) -> None:
        try:
            await make_ready(machine)
        except (MachineError, DeadlineExceeded) as error:
            if machine.name not in nodes:
                raise
            failed[machine.name] = error

    nodes = [node.name for node in cluster.nodes]
    await together(*map(on_machine, deployment.machines_of((cluster,))))
    if len(failed) == len(nodes):
        raise failed[nodes[0]]
    return tuple(failed)
