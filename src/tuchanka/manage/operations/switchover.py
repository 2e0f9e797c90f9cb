"""An instance's primary goes to a standby, without the loss of a commit."""

import time

from tuchanka.base.errors import DeadlineExceeded, MachineError, SwitchoverRefused
from tuchanka.base.runner import Runner
from tuchanka.base.sizes import size
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.operate import Switch
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.logical_slots import find_endangered_slots, wait_for_slots
from tuchanka.manage.operations.outage import Watched, watch_outage
from tuchanka.postgres.dependencies import compare_inventories, read_inventory
from tuchanka.postgres.prewarm import PREWARM_S, prewarm
from tuchanka.topology.types import Cluster, Instance


async def switch_over(
    deployment: Deployment,
    cluster: Cluster,
    instance: Instance,
    progress: Progress,
    *,
    to: str | None = None,
    measure: bool = True,
    prewarm_s: float = PREWARM_S,
    is_repeatable: bool = False,
) -> Watched[Switch]:
    """Move the primary to the node ``to``, or to the best standby, once that has caught up.

    The standby first reads what the primary has cached, for at most ``prewarm_s`` seconds. The old primary need not
    be a standby yet at the end: ``up.wait_healthy`` waits for that. The outage of an adopted instance is not
    measured, since that would need a database in it.

    Raises:
        UnknownName, SwitchoverRefused: ``to`` has no copy, or no standby is fit to take over.
    """
    stack = stack_of(cluster)
    switch = await stack.plan_switchover(deployment, cluster, instance, to, is_repeatable=is_repeatable)
    if switch.done:
        return Watched(switch, time.monotonic(), None)
    await _check_dependencies(deployment, instance, switch, progress)
    if await _has_unlogged(deployment.machine(switch.source), instance):
        with progress.step("unlogged", instance.name) as note:
            note("has unlogged tables or sequences, which are empty after the switchover")
    if await find_endangered_slots(deployment, instance, switch.source, [switch.target]):
        with progress.step("slots", instance.name) as note:
            await wait_for_slots(deployment, instance, switch.source, [switch.target], note)
    if prewarm_s:
        with progress.step("prewarm", switch.target) as note:
            source, target = deployment.machine(switch.source), deployment.machine(switch.target)
            try:
                note(f"read {size(await prewarm(source, target, instance.paths, instance.port, prewarm_s))}")
            except (MachineError, DeadlineExceeded) as error:  # a cold cache is no reason to refuse
                note(f"skipped: {error}")
    with progress.step("catch up", switch.target) as note:
        await stack.catch_up(deployment, cluster, switch, note)

    async def act() -> Switch:
        with progress.step("switchover", f"→ {switch.target}") as note:
            await stack.switch_over(deployment, cluster, switch, note)
        return switch

    return await watch_outage(
        deployment, cluster, instance, act, progress, measure=measure and not deployment.topology.adopted
    )


async def _check_dependencies(deployment: Deployment, instance: Instance, switch: Switch, progress: Progress) -> None:
    """Compare the two nodes by all databases; the stack's plan has used cached answers if there are many."""
    nodes = (switch.source, switch.target)
    source, target = await together(*(read_inventory(deployment.machine(node), instance) for node in nodes))
    for reason in compare_inventories(switch.target, switch.source, {switch.source: source, switch.target: target}):
        raise SwitchoverRefused(reason.says, where=switch.target, hint=reason.hint, code="no-promotable-standby")
    if target.unknown:
        with progress.step("dependencies", switch.target) as note:
            note(f"unknown: {target.unknown}")


async def _has_unlogged(primary: Runner, instance: Instance) -> bool:
    """Each unlogged relation has a file of its "init" fork, so no database has to be asked."""
    folders = (f"{instance.paths.data}/{name}" for name in ("base", "pg_tblspc"))
    found = await primary.run(["find", "-L", *folders, "-name", "*_init", "-print", "-quit"], check=False)
    return bool(found.stdout)
