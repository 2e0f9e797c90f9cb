"""Trying what is to fence a node: asking its device for the state, and fencing it through Pacemaker.

Source: the FenceAgentAPI of fence-agents (status of ``status``: 0 on, 2 off, anything else failed); stonith_admin(8).
"""

import time
from typing import Literal

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError, SwitchoverRefused
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.fence import DeviceAnswer, FencingPlan
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.cluster.state import ClusterState
from tuchanka.machines.base import Node
from tuchanka.measure.events.journal import Fencing
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.operate.switchover import standby_refusal
from tuchanka.stacks.pacemaker.render.fencing import agent_input
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.topology.failover import FencingDevice
from tuchanka.topology.types import Cluster

ANSWER_S = 30.0
FENCED_S = 120
"""As long as Pacemaker may try all levels, and twice the time that it has for a whole fencing by default."""
SAYS: dict[int, Literal["on", "off", ""]] = {0: "on", 2: "off"}


def plan(state: ClusterState, cluster: Cluster, node: str) -> FencingPlan:
    """Return how the node would be fenced. Pure.

    Raises:
        DeploymentError: the cluster doesn't run, or has no quorum, so it can't fence.
        SwitchoverRefused: no other node could take over the node's resources.
    """
    others = [peer.name for peer in state.nodes if peer.name != node and peer.stack_running and peer.online]
    if not others:
        hint = f"run 'tuchanka cluster start {cluster.name}'"
        raise DeploymentError("no other node runs the cluster", where=node, hint=hint, code="no-other-node")
    why = standby_refusal(state, node, cluster.instances)
    if not why and state.node(node).online and not state.quorum.spares(1):
        why = "the other nodes would lose quorum without it"
    if why:
        hint = "repair the problems that 'tuchanka status' shows first"
        raise SwitchoverRefused(why, where=node, hint=hint, code="would-lose-quorum")
    primaries = tuple(instance.name for instance in state.instances if instance.primary == node)
    return FencingPlan(state.coordinator if state.coordinator in others else others[0], primaries)


async def ask_device(deployment: Deployment, cluster: Cluster, device: FencingDevice) -> tuple[DeviceAnswer, ...]:
    """Ask the node's device for its state from every other node that is there, as Pacemaker would.

    Raises:
        DeploymentError: no other node could ask.
    """
    node = device.node
    told = agent_input(device, cluster, timing_of(deployment.topology, cluster), "status")
    state = await observe(deployment, cluster)
    others = [deployment.machine(peer.name) for peer in state.nodes if peer.name != node and peer.power == "on"]
    if not others:
        what = "no other node is available to query the fencing device"
        hint = "start another node with 'tuchanka power-on'"
        raise DeploymentError(what, where=node, hint=hint, code="no-other-node")
    return tuple(await together(*(_ask(machine, device.agent, told) for machine in others)))


async def _ask(machine: Node, agent: str, told: str) -> DeviceAnswer:
    began = time.monotonic()
    try:
        done = await machine.run([agent], stdin=told.encode(), timeout=ANSWER_S, check=False)
    except (MachineError, DeadlineExceeded) as error:
        return DeviceAnswer(machine.name, "", time.monotonic() - began, error.what)
    says = SAYS.get(done.status, "")
    lines = (done.stderr or done.stdout).strip().splitlines()
    problem = "" if says else (lines[-1] if lines else f"{agent} ended with status {done.status}")
    return DeviceAnswer(machine.name, says, time.monotonic() - began, " ".join(problem.split()))


async def fence(
    deployment: Deployment, cluster: Cluster, node: str, by: str, note: Note, known: tuple[Fencing, ...] = ()
) -> Fencing | None:
    """Have Pacemaker fence the node, and return what the journals say of it; ``None`` where they say nothing.

    ``known`` are the fencings of before: what they tell isn't about this one.

    Raises:
        DeploymentError: Pacemaker could not.
    """
    note(f"requesting fencing from {by}")
    command = ["stonith_admin", "--reboot", node, "--timeout", str(FENCED_S)]
    done = await deployment.machine(by).run(command, timeout=FENCED_S + ANSWER_S, check=False)
    if done.status != 0:
        words = " ".join((done.stderr or done.stdout).split()) or f"stonith_admin ended with status {done.status}"
        hint = f"see 'tuchanka logs {by}'"
        raise DeploymentError(f"was not fenced: {words}", where=node, hint=hint, code="not-fenced")
    return latest((await observe(deployment, cluster)).fenced, node, known)


def latest(fenced: tuple[Fencing, ...], node: str, known: tuple[Fencing, ...]) -> Fencing | None:
    """Return the node's last fencing that isn't known already. Pure."""
    before = {(fencing.target, fencing.requested) for fencing in known}
    new = [
        fencing for fencing in fenced if fencing.target == node and (fencing.target, fencing.requested) not in before
    ]
    return new[-1] if new else None
