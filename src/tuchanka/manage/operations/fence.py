"""Tests fencing devices and fences nodes, and compares the result with what the node's provider knows."""

from dataclasses import dataclass

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.fence import DeviceAnswer, FencingPlan
from tuchanka.cluster.contract.stack import observe_for_decision, require_part, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.base import Power, PowerLog
from tuchanka.measure.events.journal import Fencing
from tuchanka.topology.failover import FencingDevice
from tuchanka.topology.types import Cluster


@dataclass(frozen=True, slots=True)
class DeviceTest:
    """The answers of a node's fencing device to the other nodes; ``true`` is the real power state, if known."""

    agent: str
    answers: tuple[DeviceAnswer, ...]
    true: str

    @property
    def states(self) -> set[str]:
        """The power states that the device has reported."""
        return {answer.says for answer in self.answers if answer.says}

    @property
    def holds(self) -> bool:
        """Whether at least one node reaches the device, and every answer is the real power state."""
        return bool(self.states) and (not self.true or self.states == {self.true})


async def try_device(deployment: Deployment, cluster: Cluster, node: str, progress: Progress) -> DeviceTest:
    """Ask the node's device for its state; nothing is switched."""
    with progress.step("ask", node):
        device = require_device(cluster, node)
        answers = await require_part(stack_of(cluster).fencer, cluster).ask_device(deployment, cluster, device)
        return DeviceTest(device.agent, answers, await _read_power_state(deployment, node))


async def plan_fencing(deployment: Deployment, cluster: Cluster, node: str) -> FencingPlan:
    """Return how the node would be fenced.

    Raises:
        DeploymentError, SwitchoverRefused: the stack can't, or the cluster would not serve on.
    """
    stack = stack_of(cluster)
    return require_part(stack.fencer, cluster).plan(await observe_for_decision(deployment, cluster), cluster, node)


async def fence_node(
    deployment: Deployment, cluster: Cluster, node: str, plan: FencingPlan, progress: Progress
) -> tuple[Fencing | None, tuple[str, ...] | None]:
    """Fence the node; return what the journals say, and why the machine stopped meanwhile, as far as known."""
    stack = stack_of(cluster)
    known, before = (await stack.observe(deployment, cluster)).fenced, _read_stop_reasons(deployment, node)
    with progress.step("fence", node) as note:
        seen = await require_part(stack.fencer, cluster).fence(deployment, cluster, node, plan.by, note, known)
    after = _read_stop_reasons(deployment, node)
    return seen, None if before is None or after is None else after[len(before) :]


def require_device(cluster: Cluster, node: str) -> FencingDevice:
    """Return the node's fencing device.

    Raises:
        DeploymentError: it has none.
    """
    device = cluster.fencing.device_of(node)
    if device is None:
        hint = 'only its watchdog fences the node; to use a device, add "device" to fencing.levels'
        raise DeploymentError("has no fencing device to query", where=node, hint=hint, code="no-fencing-device")
    return device


async def _read_power_state(deployment: Deployment, node: str) -> str:
    machine = deployment.machine(node)
    return await machine.power_state() if isinstance(machine, Power) else ""


def _read_stop_reasons(deployment: Deployment, node: str) -> tuple[str, ...] | None:
    """Return the reason for each stop of the machine, the oldest first; ``None`` if the provider can't tell."""
    machine = deployment.machine(node)
    return tuple(stop.reason for stop in machine.stops()) if isinstance(machine, PowerLog) else None
