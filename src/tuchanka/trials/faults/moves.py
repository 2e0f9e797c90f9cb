"""Faults while a database moves between two instances of a cluster: one that each trial makes, and removes."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Literal

from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.contract.stack import primary_of, stack_of
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.machines.base import Power
from tuchanka.manage.moves import engine, record
from tuchanka.manage.moves import statements as sql
from tuchanka.manage.moves.copying import remove
from tuchanka.manage.moves.engine import Handed
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.side import side_of
from tuchanka.manage.operations import move as moving
from tuchanka.manage.operations.switchover import switch_over
from tuchanka.measure.events.kinds import DatabaseMoved
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.conditions import survives
from tuchanka.trials.faults.fault import Fault, HealRank, Target
from tuchanka.trials.faults.marks import has_mark, mark, unmark
from tuchanka.trials.faults.power import power_on

DATABASE = "tuchanka_trial"
# Each row of the second table takes a second to be copied, so that there is a middle for a fault to come in.
CONTENTS = """
create table public.kept as select g as n, md5(g::text) as text from generate_series(1, 20000) g;
alter table public.kept add primary key (n);
create table public.slow (n int primary key);
insert into public.slow select generate_series(1, 8);
create function public.wait() returns trigger language plpgsql as 'begin perform pg_sleep(1); return new; end';
create trigger wait before insert on public.slow for each row execute function public.wait();
alter table public.slow enable always trigger wait;
"""
COPYING_S = 60.0
# How long writes may wait for a cutover: one that can't be made in time, and one that can.
SHORT_S, LONG_S = 1.0, 10.0
MARK = "move"


def two_instances(cluster: Cluster) -> str:
    """Return why a database can't be moved to another instance of this cluster; empty if it can."""
    return "" if len(cluster.instances) > 1 else f"{cluster.name} has no second instance for a database to move to"


def both(target: Target) -> tuple[Cluster, Instance, Instance]:
    """Return the target's cluster, and the source and the destination instance for a test move of a database.

    The source is the instance that the trial measures, or else the first.
    """
    (cluster,) = target.clusters
    source = target.instance or cluster.instances[0]
    return cluster, source, next(instance for instance in cluster.instances if instance.name != source.name)


async def create_database(target: Target) -> tuple[str, str]:
    """Create and fill a test database on the source instance; return the move's name and the destination."""
    cluster, source, other = both(target)
    deployment = target.deployment
    mark(deployment, MARK, cluster.name)
    side = await side_of(deployment, source.name)
    await psql(side.machine, side.port, f"create database {DATABASE};\n")
    await psql(side.machine, side.port, CONTENTS, database=DATABASE)
    return f"{source.name}.{DATABASE}", other.name


async def wait_for_middle(lab: Lab, name: str, copying: asyncio.Task[Move]) -> None:
    """Wait until the task ``copying`` has copied some, but not all, tables of the database move ``name``.

    Raises:
        DeploymentError: all is there already.
    """

    async def middle() -> bool:
        if copying.done():
            raise DeploymentError(
                "was copied completely before the fault could be injected", where=copying.result().name
            )
        if (move := record.known(lab.path, name)) is None:
            return False
        progress = await engine.standing(lab, move)
        return 0 < progress.left < progress.tables

    await wait_until(middle, deadline_s=COPYING_S, interval_s=0.2, what=f"the copy of {name}")


def record_move(target: Target, move: Move, found: Handed) -> None:
    """Add a cutover to the trial's history: the instance that serves now, the data comparison, the downtime."""
    differences = [str(difference) for difference in found.differences]
    # An upgrade is between two versions of the instance that is watched.
    source = move.source.partition("@")[0]
    target.record(
        DatabaseMoved(
            time.monotonic(), source, move.target, move.serving, found.rows, differences, round(found.gap_s, 3)
        )
    )


async def _cut_over(target: Target, move: Move, budget_s: float) -> None:
    done = await moving.cut_over(target.deployment, move.name, budget_s, Silent())
    if done.handed is not None:
        record_move(target, done.move, done.handed)


async def remove_database(target: Target) -> None:
    """Drop the test database and end its move; skip a cluster that lacks a primary until the next healing."""
    deployment = target.deployment
    for cluster in target.clusters:
        if not has_mark(deployment, MARK, cluster.name):
            continue
        names = [instance.name for instance in cluster.instances]
        try:
            sides = [await side_of(deployment, name) for name in names]
        except DeploymentError:
            continue
        for move in record.read_all(deployment.path):
            if move.databases == (DATABASE,) and move.source in names:
                await moving.finish_move(deployment, move, Silent())
        for side in sides:
            await remove(side, (DATABASE,))
        unmark(deployment, MARK, cluster.name)


async def refuse_cut(target: Target) -> float:
    """Provoke a cutover that times out, by disabling the subscription of a new move of a test database.

    Then enable the subscription again, and record how both sides compare. Return when the cutover began (monotonic).
    """
    deployment = target.deployment
    move = await moving.start_move(deployment, *await create_database(target), Silent())
    side = await side_of(deployment, move.target)

    async def apply(verb: str) -> None:
        statement = f"{sql.OURS}alter subscription {sql.NAME} {verb};\n"
        await psql(side.machine, side.port, statement, database=DATABASE)

    await apply("disable")
    began = time.monotonic()
    try:
        await _cut_over(target, move, SHORT_S)
    except DeadlineExceeded:
        gap_s = time.monotonic() - began
        await apply("enable")
        move = record.find(deployment.path, move.name)
        comparison = Handed(gap_s, *await engine.compare_served(deployment, move, Silent()))
        record_move(target, move, comparison)
    return began


async def lose_source(target: Target) -> float:
    """Power off the target's machines midway through the copy of a test database, then complete the cutover.

    Return the monotonic time of the power cut.
    """
    name, to = await create_database(target)
    copying = asyncio.create_task(moving.start_move(target.deployment, name, to, Silent()))
    try:
        await wait_for_middle(target.deployment, name, copying)
        cut_at = min(await together(*(machine.power_off() for machine in target.machines)))
        move = await copying
    finally:
        copying.cancel()
        with suppress(asyncio.CancelledError):
            await copying
    await _cut_over(target, move, LONG_S)
    return cut_at


async def lose_target(target: Target) -> float:
    """Power off the primary that a test database is being copied to, then complete the cutover.

    That primary is first switched over unless it is on the target's machines. Return the cut's monotonic time.
    """
    cluster, _, other = both(target)
    if primary_of(await stack_of(cluster).read_roles(target.deployment, cluster, other)) not in target.machine_names:
        await switch_over(target.deployment, cluster, other, Silent(), measure=False)
    return await lose_source(target)


async def heal(target: Target) -> None:
    """Heal a fault during a move: power the target's machines on, and drop the test database from both sides."""
    await power_on(target)
    await remove_database(target)


def _loss_of(
    side: Literal["source", "target"],
    apply: Callable[[Target], Awaitable[float]],
    role: Literal["primary", "standby"],
) -> Fault:
    """Return the fault in which one ``side`` of a database move loses its primary's power.

    ``apply`` injects the fault, and ``role`` is the role of the node that a trial chooses as its target.
    """
    return Fault(
        name=f"{side}-lost-during-move",
        family="moves",
        scope="node",
        needs=(Runner, Power),
        does=f"starts moving a database to another instance, and cuts the power of the {side} instance's primary",
        expect="a standby is promoted; the copy restarts between the current primaries, and the cutover succeeds",
        proves=f"A database move survives a failover of its {side} instance, and no row is lost or duplicated.",
        apply=apply,
        heal=heal,
        heal_rank=None,
        returns=survives,
        unfit=two_instances,
        role=role,
        promises=("move",),
    )


FAULTS = (
    Fault(
        name="cut-refused",
        family="moves",
        scope="cluster",
        needs=(Runner,),
        does="starts moving a database to another instance, and cuts over while the target applies no changes",
        expect=(
            "the cutover is cancelled after its budget of one second; the source stays in service without data loss"
        ),
        proves="A cutover that would exceed its time limit is cancelled.",
        apply=refuse_cut,
        heal=remove_database,
        heal_rank=HealRank.DATA,
        unfit=two_instances,
        gives_up="in order",
        promises=("move taken back",),
    ),
    _loss_of("source", lose_source, "primary"),
    _loss_of("target", lose_target, "standby"),
)
