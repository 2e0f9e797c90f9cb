"""From any state of a lab whose machines are set up to healthy clusters."""

from collections.abc import Collection, Iterable
from functools import partial

from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.consent import require_consent
from tuchanka.cluster.contract.restore import PlannedStep
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.health import list_problems
from tuchanka.cluster.unknowns import find_start_unknowns, find_unknown_copies, observe_until_known
from tuchanka.machines.base import Power, make_ready
from tuchanka.stacks.common.server_progress import ServerProgress
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate.control import wait_healthy
from tuchanka.stacks.pacemaker.restore import cold_start
from tuchanka.stacks.pacemaker.restore.bans import read_bans
from tuchanka.stacks.pacemaker.restore.cold_start import ColdPlan
from tuchanka.stacks.pacemaker.restore.needs import may_serve, need_of, nodes_down, to_restore
from tuchanka.stacks.pacemaker.restore.repair import RemoteRestorer
from tuchanka.topology.types import Cluster

SETTLE_S = 60.0
ATTEMPTS = 3


async def bring_up(deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
    """Power on the cluster's machines, start what is stopped, repair failed standbys, and wait until it is healthy.

    Raises:
        RestoreRefused: two copies were primaries, or one may be the only copy of something.
    """
    await together(*map(make_ready, deployment.machines_of((cluster,))))
    state = await observe_until_known(partial(observe, deployment, cluster), find_start_unknowns)
    if not list_problems(state, cluster):
        if any(node.failures for node in state.nodes):  # Pacemaker has recovered the resource, and still counts
            await forget_failures(deployment, cluster)
        return
    if need_of(state, "up") == "time":
        state = await _settle_or_start_anew(deployment, cluster, progress)
    else:
        cold = await cold_start.plan(deployment, cluster)
        cold.refuse_doubts(cluster.name)
        state = await start_from_nothing(deployment, cluster, cold, progress)
    for attempt in range(1, ATTEMPTS + 1):
        if to_restore(state) or any(node.failures for node in state.nodes):
            await restore_all(deployment, cluster, state, progress)
            await forget_failures(deployment, cluster)
        with progress.step("healthy", cluster.name) as note:
            # A reaction may come late: a node that was fine is fenced, or fails, in the middle of it all.
            unless = _waits_for_us if attempt < ATTEMPTS else lambda _: False
            state = await wait_healthy(deployment, cluster, note=note, unless=unless)
        if not _waits_for_us(state):
            break
        state = await settle(deployment, cluster, progress)


def _waits_for_us(state: PacemakerState) -> bool:
    """Say whether the cluster needs a repair: a node is down, or has resource failures that it has not overcome."""
    return bool(nodes_down(state)) or any(node.lasting for node in state.nodes)


async def forget_failures(deployment: Deployment, cluster: Cluster) -> None:
    """Clean up the failures that Pacemaker still counts, of resources that run again."""
    state = await observe(deployment, cluster)
    asked = next((node.name for node in state.nodes if node.online), None)
    failures = [(resource, node.name) for node in state.nodes for resource in node.failures]
    for resource, node in failures if asked else ():
        command = ["crm_resource", "--cleanup", "--resource", resource, "--node", node]
        await deployment.machine(str(asked)).run(command)


async def _settle_or_start_anew(deployment: Deployment, cluster: Cluster, progress: Progress) -> PacemakerState:
    """Return the state once the primaries run; after a timeout without any, power-cycle and restart the cluster.

    After a link that lost every third packet Pacemaker was seen to wait without end for a coordinator that had been
    fenced: it elects no other, and a stop, which a coordinator would have to grant, takes half an hour. And
    on a busy host a node that had started alone was seen to be without the cluster a minute later.
    """
    try:
        return await settle(deployment, cluster, progress)
    except DeadlineExceeded:
        if not _may_power_cycle(deployment, cluster, await observe(deployment, cluster)):
            raise
    return await _power_cycle(deployment, cluster, progress)


def _may_power_cycle(deployment: Deployment, cluster: Cluster, state: PacemakerState) -> bool:
    return not may_serve(state) and all(isinstance(node, Power) for node in deployment.nodes(cluster))


async def _power_cycle(deployment: Deployment, cluster: Cluster, progress: Progress) -> PacemakerState:
    nodes = deployment.nodes(cluster)
    with progress.step("power cycle", cluster.name):
        await together(*(node.power_off() for node in nodes if isinstance(node, Power)))
        await together(*map(make_ready, nodes))
    cold = await cold_start.plan(deployment, cluster)
    cold.refuse_losses(cluster.name)
    await cold_start.carry_out(deployment, cluster, cold, progress)
    return await settle(deployment, cluster, progress)


async def start_from_nothing(
    deployment: Deployment, cluster: Cluster, cold: ColdPlan, progress: Progress
) -> PacemakerState:
    """Start a cluster without a primary by the plan ``cold``, and return its state once the primaries run.

    If that times out and no copy can be accepting writes, the nodes are power-cycled and started again.
    """
    try:
        await cold_start.carry_out(deployment, cluster, cold, progress)
    except DeadlineExceeded:  # a cluster that is stuck doesn't stop either
        state = await observe(deployment, cluster)
        if cold.away or not state.running or not _may_power_cycle(deployment, cluster, state):
            raise
        return await _power_cycle(deployment, cluster, progress)
    return await _settle_or_start_anew(deployment, cluster, progress)


async def restore_all(
    deployment: Deployment,
    cluster: Cluster,
    state: PacemakerState,
    progress: Progress,
    *,
    force: bool = False,
    away: Collection[str] = (),
) -> dict[str, tuple[PlannedStep, ...]]:
    """Make the failed copies on all nodes streaming standbys again, and return node → the steps that were run.

    Nodes that are down come first, all at once. The others follow one by one, because stopping the stack on several
    might lose the quorum. ``force`` may overwrite data that no other copy has; the unreachable nodes ``away`` are
    skipped.
    """
    done: dict[str, tuple[PlannedStep, ...]] = {}

    async def restore_nodes(names: Iterable[str]) -> None:
        restorers = [RemoteRestorer(deployment, cluster, name, force=force) for name in names]
        plans = dict(zip(restorers, await together(*(restorer.plan() for restorer in restorers)), strict=True))
        require_consent(loss for restorer, steps in plans.items() for loss in restorer.list_losses(steps))
        done.update({restorer.node: tuple(map(restorer.publish, steps)) for restorer, steps in plans.items()})
        await together(*(restorer.run(steps, progress) for restorer, steps in plans.items()))

    await restore_nodes(name for name in nodes_down(state) if name not in away)
    for name in await find_nodes_to_restore(deployment, cluster, {*done, *away}):
        await restore_nodes([name])
    return done


async def find_nodes_to_restore(deployment: Deployment, cluster: Cluster, skipped: Collection[str] = ()) -> list[str]:
    """Return the nodes with a copy that is known to be neither a primary nor streaming."""
    nodes = [node.name for node in cluster.nodes if node.name not in skipped]
    state = await observe_until_known(
        partial(observe, deployment, cluster), partial(find_unknown_copies, nodes=nodes)
    )
    return [name for name in to_restore(state) if name in nodes]


async def settle(deployment: Deployment, cluster: Cluster, progress: Progress) -> PacemakerState:
    """Wait, as a progress step, for the primaries and the standbys that stream unaided; return the state."""
    with progress.step("settle", cluster.name) as note:
        return await _settle(deployment, cluster, note)


async def _settle(deployment: Deployment, cluster: Cluster, note: Note) -> PacemakerState:
    """Return the state once the primaries run and the expected standbys stream; only a missing primary raises."""
    last: PacemakerState | None = None
    servers = ServerProgress(deployment, cluster)

    async def settled() -> PacemakerState | None:
        nonlocal last
        last = await observe(deployment, cluster)
        await servers.measure(last)
        missing = list_problems(last, cluster)
        if missing:
            note(missing[0].text)
        ready = all(instance.primary for instance in last.instances) and not (
            _list_expected(last) and _list_expected(last) - await read_bans(deployment, last)
        )
        return last if ready or not missing else None

    what = f"a primary in {cluster.name}"
    try:
        return await wait_until(
            settled,
            deadline_s=SETTLE_S,
            interval_s=0.3,
            what=what,
            reached=lambda: last and last.reached,
            remaining=servers.remaining,
        )
    except DeadlineExceeded:
        if last is None or not all(instance.primary for instance in last.instances):
            raise
        return last  # the copies that still don't stream are restored


def _list_expected(state: PacemakerState) -> set[tuple[str, str]]:
    """Return (instance, node) of each standby that should begin to stream without a repair, but has not yet.

    That is one on a node that runs the stack; after a failure there only one that runs as a standby again.
    A server that refuses connections can't be asked.
    """
    running = {node.name for node in state.nodes if node.stack_running}
    unfailed = {node.name for node in state.nodes if not node.failures}
    return {
        (instance.name, copy.node)
        for instance in state.instances
        for copy in instance.copies
        if copy.node in running
        and (copy.node in unfailed or (copy.role == "standby" and copy.in_recovery))
        and copy.role != "primary"
        and copy.state != "streaming"
        and not copy.refused
    }
