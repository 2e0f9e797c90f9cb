"""The verbs of a move. Each finds out how things stand before it acts, so it can be killed and repeated."""

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError, TuchankaError
from tuchanka.base.waiting import paced, together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.manage.moves import copying, global_objects, record
from tuchanka.manage.moves import statements as sql
from tuchanka.manage.moves.global_objects import Known, let_follow, let_replicate
from tuchanka.manage.moves.guards import must_have_no_more, must_serve
from tuchanka.manage.moves.hand_over import (
    Difference,
    Sessions,
    active_jobs,
    compare_rows,
    hand_over,
    make_slots_back,
    opened,
    pin_together,
    sessions_with,
    wake_jobs,
)
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.side import Side, databases_of, side_of
from tuchanka.postgres.session import session

FAILOVER_S = 180.0
RETRY_S = 2.0
DELAY_S = 5.0
SLOTS = "select slot_name from pg_replication_slots where wal_status <> 'lost';\n"

OPEN = "select datname from pg_database where datallowconn and datconnlimit <> -2 and not datistemplate;\n"
"""A database whose drop was interrupted has the limit -2."""

BEHIND = """
select coalesce(max(pg_wal_lsn_diff(pg_current_wal_lsn(), confirmed_flush_lsn)), 0)::bigint
 from pg_replication_slots where slot_name ~ '^tuchanka_';
"""


@dataclass(frozen=True, slots=True)
class Handed:
    """What a hand-over cost, and what the comparison of both sides found. ``gap_s``: the write downtime."""

    gap_s: float
    rows: int
    differences: tuple[Difference, ...]


async def sides(deployment: Deployment, move: Move) -> tuple[Side, Side]:
    """Return the primaries of a move: the publisher, which serves the clients, and the subscriber."""
    serving, following = await together(side_of(deployment, move.serving), side_of(deployment, move.following))
    return serving, following


async def broken(move: Move, publisher: Side, subscriber: Side) -> str:
    """Return why the move's logical replication has to begin anew, or "" if it can go on.

    A slot does not follow a failover, and a new primary of the subscriber may lack what the old one had confirmed.
    So replication ends when either primary changes.
    """
    for side in (publisher, subscriber):
        if side.name not in move.timelines:
            return "not begun yet"
        if side.timeline != move.timelines[side.name]:
            return f"{side.name} has changed its primary since the copy began"
    wanted = {sql.slot(database, subscriber.name) for database in move.databases}
    if wanted <= set(await publisher.ask(SLOTS)):
        return ""
    return f"{publisher.name} no longer has all of the WAL that {subscriber.name} lacks"


@dataclass(frozen=True, slots=True)
class Standing:
    """How a move stands. ``wrong`` says why the copy can't go on; ``behind`` is in bytes of log.

    ``delay_s`` is after how many seconds a commit was there, which is most of what a cut takes; None where not all is
    copied, or where it took longer than ``DELAY_S``.
    """

    move: Move
    wrong: str
    left: int
    tables: int
    behind: int
    delay_s: float | None = None


async def standing(deployment: Deployment, move: Move) -> Standing:
    """Return a move's status: why its replication is broken, or the tables left to copy and the lag."""
    publisher, subscriber = await sides(deployment, move)
    wrong = await broken(move, publisher, subscriber)
    if wrong:
        return Standing(move, wrong, 0, 0, 0)
    copied = await copying.tables(subscriber, move.databases)
    behind = await publisher.psql(BEHIND)
    delay_s = await _delay(publisher, subscriber, move.databases[0]) if copied.whole else None
    return Standing(move, "", copied.left, copied.tables, int(behind), delay_s)


async def _delay(publisher: Side, subscriber: Side, database: str) -> float | None:
    """Commit a marker on the publisher, and return the seconds until the subscriber has it; None on a timeout."""
    async with (
        session(publisher.machine, publisher.port, database) as on_publisher,
        session(subscriber.machine, subscriber.port, database) as on_subscriber,
    ):
        await together(
            on_publisher.ask(sql.OURS), on_subscriber.ask(f"set statement_timeout = {DELAY_S * 1000:.0f};")
        )
        began = time.monotonic()
        (mark,) = await on_publisher.ask(sql.MARK)
        try:
            await on_subscriber.ask(sql.wait_for_mark(int(mark)))
        except CommandFailed:
            return None
        return round(time.monotonic() - began, 3)


async def follow(deployment: Deployment, move: Move, progress: Progress) -> Move:
    """Wait until the subscriber has all tables, and return the updated move; a failover restarts the copy.

    Raises:
        DeadlineExceeded, CommandFailed: nothing moves, or the structure can't be made.
    """
    failing = 0.0
    with progress.step("copy", f"→ {move.following}") as note:
        while True:
            began, before = time.monotonic(), await _timelines(deployment, move)
            try:
                return await _follow(deployment, move, note)
            except TuchankaError as error:
                # A failover is under way, or was just now: then the primaries are others, and the copy begins anew.
                failing = 0.0 if time.monotonic() - began > paced(FAILOVER_S) else failing or began
                if failing and time.monotonic() - failing > paced(FAILOVER_S):
                    raise
                if not await _disturbed(deployment, record.find(deployment.path, move.name), before):
                    raise
                note(error.what)
                await asyncio.sleep(RETRY_S)
            move = record.find(deployment.path, move.name)


async def _timelines(deployment: Deployment, move: Move) -> tuple[int, ...] | None:
    """Return the timelines of the move's publisher and subscriber, or None if either can't be asked."""
    try:
        return tuple(side.timeline for side in await sides(deployment, move))
    except TuchankaError:
        return None


async def _disturbed(deployment: Deployment, move: Move, before: tuple[int, ...] | None) -> bool:
    """Say whether to retry a failed copy: a primary is unreachable or has changed, or a begun replication broke."""
    timelines = await _timelines(deployment, move)
    if timelines is None or timelines != before:
        return True
    try:
        return bool(move.timelines and await broken(move, *await sides(deployment, move)))
    except TuchankaError:
        return True


async def _follow(deployment: Deployment, move: Move, note: Note) -> Move:
    """Try once to finish the copy, from scratch if replication is broken; record and return the updated move."""
    publisher, subscriber = await sides(deployment, move)
    why = await broken(move, publisher, subscriber)
    if why:
        note(f"starts again: {why}")
        move = record.write(deployment.path, replace(move, state="copying", timelines={}))
        await must_serve(publisher, move)
        known = await copying.copy_anew(deployment, move, publisher, subscriber, note)
        move = record_timelines(deployment, replace(move, known=known), publisher, subscriber)
    try:
        why_not = partial(broken, move, publisher, subscriber)
        await copying.wait_copied(publisher, subscriber, move.databases, note, why_not)
    except DeadlineExceeded:
        record.write(deployment.path, replace(move, timelines={}))  # the next call begins anew
        raise
    if why := await broken(move, *await sides(deployment, move)):
        raise DeploymentError(why, where=move.name)
    return record.write(deployment.path, replace(move, state="following"))


def record_timelines(deployment: Deployment, move: Move, publisher: Side, subscriber: Side) -> Move:
    """Record the timelines of both primaries, between which the copy has begun, and return the updated move."""
    timelines = {side.name: side.timeline for side in (publisher, subscriber)}
    return record.write(deployment.path, replace(move, timelines=timelines))


async def settle(deployment: Deployment, move: Move) -> Move:
    """Complete an interrupted cutover if it has opened the new side, else roll it back; return the updated move."""
    if move.state == "handing over":
        old, new = await sides(deployment, move)
        if await opened(new, move):
            return await turn_round(deployment, move, old, new)
        await take_back(deployment, move)
        move = record.write(deployment.path, replace(move, state="following", turned=None))
    return await with_marks(deployment, move)


async def with_marks(deployment: Deployment, move: Move) -> Move:
    """Mark the subscriber's databases as inactive copies, unless that is done, and return the updated move."""
    if move.known is not None:
        return move
    following = await side_of(deployment, move.following)
    existing = await following.ask("select datname from pg_database;\n")
    await following.psql(let_follow(name for name in move.databases if name in existing))
    return record.write(deployment.path, replace(move, known=Known()))


async def take_back(deployment: Deployment, move: Move) -> None:
    """Roll back a failed cutover: reopen the old side's databases and jobs, and keep the other side a subscriber."""
    old = await side_of(deployment, move.serving)
    await old.psql(sql.limit(move.limits.items()))
    await wake_jobs(old, move.jobs)
    # Where the server has gone, its slots have too, or the next hand-over drops them.
    with suppress(TuchankaError):
        new = await side_of(deployment, move.following)
        await new.psql(let_follow(move.databases))
        await copying.forget_slots(new, move.databases)
        for database in move.databases:
            await copying.silence(new, database)


async def ready(deployment: Deployment, move: Move) -> tuple[Side, Side]:
    """Return the serving side and the subscriber; raise ``DeploymentError`` unless its copy is complete."""
    old, new = await sides(deployment, move)
    why = await broken(move, old, new)
    if not why:
        copied = await copying.tables(new, move.databases)
        if move.state == "copying" or not copied.whole:
            why = f"{copied.left} tables are not copied yet" if copied.left else "the copy isn't complete yet"
    if why:
        raise DeploymentError(
            why, where=move.name, hint=f"run 'tuchanka move start {move.name}' to copy the missing data"
        )
    return old, new


async def prepare(move: Move, old: Side, new: Side, progress: Progress) -> Move:
    """Prepare a cutover while ``old`` serves, and return the move; raise ``DeploymentError`` if it can't work."""
    with progress.step("prepare", new.name) as note:
        limits = await databases_of(old)
        if gone := sorted({*move.databases} - limits.keys()):
            raise DeploymentError(
                f"{old.name} no longer has the database, or the database allows no connections", where=gone[0]
            )
        if move.upgrades:
            async with session(old.machine, old.port, "postgres") as admin:
                await must_have_no_more(old, admin, move)
        # Who may connect may have changed since the copy began.
        await old.psql("".join(map(let_replicate, move.databases)))
        await make_slots_back(old, new, move.databases, note)
        _, done = await copying.make_alike(old, new, move)
        for database in move.databases:
            # What was filled or emptied since the copy began. No client waits for it here.
            await copying.fill_views(old, new, database, note)
    return replace(
        move,
        jobs=await active_jobs(old, move.databases),
        limits={name: limits[name] for name in move.databases},
        known=done.known,
        turned=done.turned,
    )


async def hand(deployment: Deployment, move: Move, budget_s: float, progress: Progress) -> tuple[Move, Handed]:
    """Cut over to the subscriber and reverse the replication; return the move, the downtime and the rows' comparison.

    Raises:
        DeadlineExceeded: over budget; nothing has happened.
        DeploymentError: the other side doesn't follow.
    """
    old, new = await ready(deployment, move)
    move = await prepare(move, old, new, progress)
    async with sessions_with(old, move.databases) as old_sessions, sessions_with(new, move.databases) as new_sessions:
        record.write(deployment.path, replace(move, state="handing over"))
        with progress.step("hand over", f"→ {new.name}"):
            try:
                gap, done = await hand_over(old_sessions, new_sessions, move, budget_s)
            except TuchankaError:
                await settle(deployment, replace(move, state="handing over"))
                raise
        with progress.step("turn round", f"→ {old.name}"):
            move = await turn_round(deployment, replace(move, turned=done.turned, kept=tuple(done.kept)), old, new)
        with progress.step("compare", move.name) as note:
            rows, differences = await compare_all(old_sessions, new_sessions, note)
    return move, Handed(gap, rows, differences)


async def turn_round(deployment: Deployment, move: Move, old: Side, new: Side) -> Move:
    """Reverse the logical replication after a cutover, so that ``old`` subscribes to ``new``; safe to repeat.

    Also closes the databases on ``old``, and starts the pg_cron jobs on ``new``. Records and returns the updated
    move.
    """
    await old.psql(sql.close(move.databases) + let_follow(move.databases))
    for database in move.databases:
        await new.psql(sql.OURS + sql.UNSUBSCRIBE, database)
    await copying.forget_slots(old, move.databases)
    for database in move.databases:
        await copying.silence(old, database)
        slot, connection = sql.slot(database, old.name), new.connection(database)
        back = sql.UNSUBSCRIBE + sql.subscribe(slot, connection, copy=False)
        await old.psql(sql.OURS + back, database)
    await wake_jobs(new, move.jobs)
    move = replace(move, serving=new.name, state="following", known=move.turned or Known(), turned=None)
    return record_timelines(deployment, replace(move, handed_at=time.time()), old, new)


async def compare_all(old: Sessions, new: Sessions, note: Note) -> tuple[int, tuple[Difference, ...]]:
    """Compare every database in the snapshots of its sessions; return how many rows, and what differs."""
    rows, differences = 0, list[Difference]()
    for database in old.databases:
        note(database)
        sessions = {of_side.side.name: of_side.databases[database] for of_side in (old, new)}
        counted, differing = await compare_rows(database, sessions)
        rows += counted
        differences += differing
    return rows, tuple(differences)


async def compare_served(
    deployment: Deployment, move: Move, progress: Progress
) -> tuple[int, tuple[Difference, ...]]:
    """Compare both sides at one snapshot, briefly blocking writers; return the row count and the differences."""
    serving, following = await sides(deployment, move)
    with progress.step("compare", move.name) as note:
        async with (
            sessions_with(serving, move.databases) as on_publisher,
            sessions_with(following, move.databases) as on_subscriber,
        ):
            for database in move.databases:
                await pin_together(
                    serving, database, on_publisher.databases[database], on_subscriber.databases[database]
                )
            return await compare_all(on_publisher, on_subscriber, note)


async def finish(deployment: Deployment, move: Move, note: Note = lambda _: None) -> None:
    """End a database move: drop the inactive side's databases, and the serving side's slots and DDL block.

    ``note`` is told of waits for locks. Raises ``DeploymentError`` if the drop could lose writes.
    """
    serving, following = await sides(deployment, move)
    await must_serve(serving, move)
    await copying.remove_followers(following, move.databases)
    await strip(deployment, move, note)
    record.forget(deployment.path, move)


async def strip(deployment: Deployment, move: Move, note: Note = lambda _: None) -> None:
    """Remove the move's slots, publications and DDL block from the serving side; ``note`` gets the waits."""
    serving = await side_of(deployment, move.serving)
    await copying.forget_slots(serving, move.databases)
    for database in move.databases:
        await copying.strip_database(serving, database, note)


async def end_revived(deployment: Deployment, instance: str) -> tuple[str, ...]:
    """Remove the leftovers of finished moves that a PITR has brought back; return warnings for the user.

    A database that served then would refuse all DDL. One that was the subscriber stays closed.
    """
    side = await side_of(deployment, instance)
    moving = {
        name for move in record.read_all(deployment.path) if instance in move.instances for name in move.databases
    }
    databases = sorted({*await side.ask(OPEN)} - moving)
    copies = await side.ask(global_objects.following(databases))
    for database in databases:
        await side.psql(sql.OURS + sql.UNSUBSCRIBE, database)
        await copying.strip_database(side, database, lambda _: None)
    return tuple(
        f"{name} was the inactive copy of a move at that time, so it rejects connections and may lack rows"
        for name in copies
    )
