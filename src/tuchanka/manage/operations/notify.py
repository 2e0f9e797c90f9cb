"""Sends a test message from each node."""

from collections.abc import Sequence

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.services.monitor import COMMAND
from tuchanka.topology.types import Cluster


async def send_test_messages(deployment: Deployment, clusters: Sequence[Cluster]) -> dict[str, str]:
    """Return node → why its message was not delivered, which is empty if it was."""
    if deployment.topology.notify is None:
        hint = "add [notify] as in docs/monitor.md#get-notified, and run 'tuchanka apply'"
        raise DeploymentError("has no table [notify]", where=deployment.topology.source, hint=hint, code="no-notify")

    async def send(node: Node) -> tuple[str, str]:
        try:
            done = await node.run([*COMMAND, "test"], user="postgres", check=False)
        except (MachineError, DeadlineExceeded) as error:
            return node.name, error.what
        why = done.stderr.strip().rpartition("\n")[2] or f"the monitor ended with status {done.status}"
        return node.name, why if done.status else ""

    return dict(await together(*(send(node) for cluster in clusters for node in deployment.nodes(cluster))))
