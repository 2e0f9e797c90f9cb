"""Moves an instance's primary to a standby, without the loss of a commit."""

import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from tuchanka.base.errors import DeadlineExceeded, MachineError, SwitchoverRefused
from tuchanka.base.sizes import size
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.operate import Switch
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.logical_slots import find_endangered_slots, wait_for_slots
from tuchanka.cluster.state_store.journal import SwitchoverEntry, read_entry, write_entry
from tuchanka.manage.operations.outage import Watched, watch_outage
from tuchanka.manage.procedure.record import end_change
from tuchanka.manage.procedure.tasks import Act, Procedure, Task, carry_out, hold_nothing, take_tasks
from tuchanka.postgres.dependencies import compare_inventories, read_inventory
from tuchanka.postgres.prewarm import PREWARM_S, prewarm
from tuchanka.postgres.unlogged import describe_unlogged
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

REPEAT_S = 600.0
"""For this long, the command ``switchover`` without a target continues an interrupted switchover."""


@dataclass(frozen=True, slots=True)
class SwitchoverOptions:
    """The options of ``switch_over``."""

    measure: bool
    prewarm_s: float
    is_own_change: bool


async def switch_over(
    deployment: Deployment,
    cluster: Cluster,
    instance: Instance,
    progress: Progress,
    *,
    to: str | None = None,
    measure: bool = True,
    prewarm_s: float = PREWARM_S,
    is_own_change: bool = False,
) -> Watched[Switch]:
    """Move the primary to the node ``to``, or to the best standby, once that has caught up.

    The standby first reads what the primary has cached, for at most ``prewarm_s`` seconds. The old primary need not
    be a standby yet at the end: ``up.wait_healthy`` waits for that. The outage of an adopted instance is not
    measured, since that would need a database in it.

    A switchover that ``is_own_change``, and not a step of other work, is recorded in the journal.

    Raises:
        UnknownName, SwitchoverRefused: ``to`` has no copy, or no standby is fit to take over.
    """
    blank = SwitchoverEntry(instance.name)
    entry = read_entry(deployment.path, blank) if is_own_change else blank
    switch = await _plan_switch(deployment, cluster, instance, to, entry)
    results = [Watched(switch, time.monotonic(), None)]
    if switch.done:
        if entry != blank:
            await end_change(deployment, entry)
        return results[-1]
    options = SwitchoverOptions(measure and not deployment.topology.adopted, prewarm_s, is_own_change)
    procedure = describe_switchover(deployment, cluster, switch, options, progress, results.append)
    await (carry_out(deployment, procedure, progress) if is_own_change else take_tasks(procedure))
    return results[-1]


async def _plan_switch(
    deployment: Deployment, cluster: Cluster, instance: Instance, to: str | None, entry: SwitchoverEntry
) -> Switch:
    """Plan a switchover to ``to`` or the best standby; a prompt retry keeps its target, or it would switch back."""
    plan = partial(stack_of(cluster).plan_switchover, deployment, cluster, instance)
    if to is None and entry.target in instance.nodes and time.time() - entry.began < REPEAT_S:
        with suppress(SwitchoverRefused):  # another standby may be fit
            return await plan(entry.target)
    return await plan(to)


def describe_switchover(
    deployment: Deployment,
    cluster: Cluster,
    switch: Switch,
    options: SwitchoverOptions,
    progress: Progress,
    report: Callable[[Watched[Switch]], object],
) -> Procedure:
    """Return the procedure of a switchover; ``report`` gets its outage. Nothing is recorded while clients wait."""
    stack, instance, blank = stack_of(cluster), cluster.instance(switch.instance), SwitchoverEntry(switch.instance)

    async def catch_up() -> None:
        with progress.step("catch up", switch.target) as note:
            await stack.catch_up(deployment, cluster, switch, note)

    async def move_primary() -> None:
        if options.is_own_change:
            entry = read_entry(deployment.path, blank)
            write_entry(deployment.path, replace(entry, target=switch.target, began=time.time()))
        with progress.step("switchover", f"→ {switch.target}") as note:
            await stack.switch_over(deployment, cluster, switch, note)

    async def measure(act: Act) -> None:
        watched = await watch_outage(deployment, cluster, instance, act, progress, measure=options.measure)
        report(Watched(switch, watched.began, watched.gap))

    resume, undo = (("switchover", instance.name, "--to", node) for node in (switch.target, switch.source))
    preparations: dict[str, Act] = {"check": partial(_check_target, deployment, instance, switch, progress)}
    if options.prewarm_s:
        preparations["prewarm"] = partial(_prewarm_target, deployment, instance, switch, options.prewarm_s, progress)
    preparations["catch up"] = catch_up
    tasks = [Task(name, act, undo=undo, is_preparation=True) for name, act in preparations.items()]
    tasks.append(Task("switchover", move_primary, undo=undo, is_measured=True))
    return Procedure(blank, (cluster.name,), resume, tasks, None, hold_nothing, measure=measure, is_urgent=True)


async def _check_target(deployment: Deployment, instance: Instance, switch: Switch, progress: Progress) -> None:
    """Refuse a target that lacks a dependency, warn of unlogged tables, and wait for the logical slots."""
    await _check_dependencies(deployment, instance, switch, progress)
    if names := await describe_unlogged(deployment.machine(switch.source), instance.paths, instance.port):
        with progress.step("unlogged", instance.name) as note:
            note(f"these unlogged tables or sequences are empty after the switchover: {names}")
    if await find_endangered_slots(deployment, instance, switch.source, [switch.target]):
        with progress.step("slots", instance.name) as note:
            await wait_for_slots(deployment, instance, switch.source, [switch.target], note)


async def _prewarm_target(
    deployment: Deployment, instance: Instance, switch: Switch, seconds: float, progress: Progress
) -> None:
    with progress.step("prewarm", switch.target) as note:
        source, target = deployment.machine(switch.source), deployment.machine(switch.target)
        try:
            note(f"read {size(await prewarm(source, target, instance.paths, instance.port, seconds))}")
        except (MachineError, DeadlineExceeded) as error:  # a cold cache is no reason to refuse
            note(f"skipped: {error}")


async def _check_dependencies(deployment: Deployment, instance: Instance, switch: Switch, progress: Progress) -> None:
    """Refuse a target that lacks what any database needs; the stack's plan may have used cached answers."""
    nodes = (switch.source, switch.target)
    source, target = await together(*(read_inventory(deployment.machine(node), instance) for node in nodes))
    for reason in compare_inventories(switch.target, switch.source, {switch.source: source, switch.target: target}):
        raise SwitchoverRefused(reason.says, where=switch.target, hint=reason.hint, code="no-promotable-standby")
    if target.unknown:
        with progress.step("dependencies", switch.target) as note:
            note(f"unknown: {target.unknown}")
