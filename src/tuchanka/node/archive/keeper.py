"""The keeper of an instance's archive, a program of the nodes: ``archive-keeper INSTANCE``.

A timer starts it on the primary every 15 s. It creates the archive, pushes the WAL that a lost primary did not
archive, deletes what has expired, and takes a backup when one is due. It decides from the archive's contents, so it
is safe to kill. is_due.sh omits the runs that would find nothing new. The second repository has a keeper of its
own, ``archive-keeper second.INSTANCE``, and each keeper copies the WAL that only the other repository has.
"""

import asyncio
import os
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from tuchanka.base.durations import format_duration
from tuchanka.base.errors import CommandFailed, DeploymentError, TuchankaError
from tuchanka.base.instance_paths import PG_SOCKETS as SOCKETS
from tuchanka.base.runner import Runner
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.contents import WrittenLog, find_missing_wal, list_inherited_segments, read_written_wal
from tuchanka.node.archive.damage import find_unreplaced, read_marked_info
from tuchanka.node.archive.expiry import can_expire, expire, plan_expiry
from tuchanka.node.archive.lineage import Lineage, since_set_back
from tuchanka.node.archive.outcomes import find_faulty_backup, read_outcomes
from tuchanka.node.archive.owner import create_stanza, find_write_obstacle, read_option
from tuchanka.node.archive.paths import KEPT, KeptInstance, Repository
from tuchanka.node.archive.permit import explain_missing_permit
from tuchanka.node.archive.pgbackrest import Backup, Info, Kind, Unavailable
from tuchanka.node.archive.repositories import get_repository, list_repositories, use_repository
from tuchanka.node.archive.schedule import ANY_TIME, DAY_S, Schedule
from tuchanka.node.archive.timelines import record_timeline
from tuchanka.node.archive.verify import repair_twins
from tuchanka.node.postgres.link_share import ADJUST_EVERY_S, LinkShare
from tuchanka.node.postgres.long_work import psql_long, run_long
from tuchanka.node.postgres.psql import NOT_CONNECTED, psql
from tuchanka.node.postgres.supervisor import add_descendants, list_processes
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.wal import Segment, parse_segment, segment_name, segments
from tuchanka.node.timers import MISUSED, read_entry, report_exit

CLOCKS_S = 60
"""A backup that ended so much later than now was made by a clock that this one doesn't agree with."""


@dataclass(frozen=True, slots=True)
class Due:
    """A backup that is due; ``why`` completes "…, because"."""

    kind: Kind
    why: str


def find_due_backup(
    info: Info,
    now: float,
    *,
    full_s: int,
    differential_s: int,
    gap: str = "",
    way: Lineage | None = None,
    schedule: Schedule = ANY_TIME,
) -> Due | None:
    """Return the backup that is due at ``now`` (seconds since 1970); refuse a clock that is behind the last backup.

    A backup is due at once if recovery cannot get from the last backup to the present: ``gap`` names a lost WAL
    segment, or that backup is not on the ``way`` to the primary's timeline.
    """
    full, last = info.last_full, info.last
    if full is None or last is None:
        return Due("full", "there is none yet")
    if last.ended > now + CLOCKS_S:
        what = f"the clock is {last.ended - now:.0f} s behind the newest backup: correct the node's clock"
        raise DeploymentError(what)
    if schedule.is_due(full_s, full.begun, full.ended, now):
        return Due("full", f"the last full backup, {full.label}, is {format_duration(now - full.ended)} old")
    if damaged := find_unreplaced(info):
        return Due("full" if full.damaged else "diff", f"{full.label if full.damaged else damaged} is damaged")
    if way is not None and not way.has(last):
        return Due("diff", f"the last backup, {last.label}, is on an abandoned timeline")
    if gap:
        return Due("diff", f"the archive lacks {gap}, and recovery can't cross that gap")
    old = Due("diff", f"the last backup, {last.label}, is {format_duration(now - last.ended)} old")
    return old if schedule.is_due(differential_s, last.begun, last.ended, now) else None


ASK_S = 30.0
PUSH_S = 60.0
RESTS_S = (900, 240, 60)
"""The keeper takes the longest of these rests that ends before the next backup is due."""


def main() -> int:
    """Maintain the archive once for the instance that the argument names; return the exit status."""
    if len(sys.argv) != 2:
        return report_exit("usage: archive-keeper INSTANCE", MISUSED)
    return run(ThisMachine(""), read_entry(KEPT, sys.argv[1], KeptInstance))


def run(machine: Runner, kept: KeptInstance) -> int:
    """Maintain the archive once, report a failure, and return the exit status."""
    try:
        asyncio.run(maintain_archive(use_repository(machine, Repository(kept.repository)), kept))
    except Unavailable as error:
        return _report_failure(kept.name, f"the archive's storage can't be read: {error}")
    except TuchankaError as error:
        # A server that is starting or stopping is no problem of the archive.
        if isinstance(error, CommandFailed) and error.status == NOT_CONNECTED:
            return report_exit(f"{kept.name}: PostgreSQL does not accept connections now", 0)
        return _report_failure(kept.name, str(error))
    _publish(kept.name, "failed", "")
    return 0


def _report_failure(instance: str, why: str) -> int:
    """Print a failure, and return 1. Store the first until a run succeeds: a unit that retries is not "failed"."""
    if not Path(SOCKETS, f"{instance}.archive-failed").exists():
        _publish(instance, "failed", " ".join(why.split()))
    return report_exit(f"{instance}: {why}", 1)


async def maintain_archive(machine: Runner, kept: KeptInstance) -> None:
    """Create or upgrade the archive of the instance ``kept``, expire backups, push missing WAL, and back up if due.

    Nothing is done unless the cluster has promoted this copy. The results go to status files.
    """
    began = int(time.time())
    if why := await explain_missing_permit(machine, kept.instance, kept.paths.data):
        _note(f"{kept.name}: nothing is archived, because {why}")
        return
    catalogue = await read_marked_info(machine, kept.instance)
    if obstacle := await find_write_obstacle(machine, kept.instance, kept.port, kept.postgresql, catalogue):
        _publish(kept.name, "window", f"{kept.name}: {obstacle}")
        raise DeploymentError(obstacle, code="no-own-archive")
    if not catalogue.exists:
        await create_stanza(machine, kept.instance)
        _note(f"{kept.name}: began the archive")
        catalogue = await read_marked_info(machine, kept.instance)
    elif catalogue.version != str(kept.postgresql):
        await _run_pgbackrest(machine, pgbackrest.upgrade_command(kept.instance), ASK_S)
        _note(f"{kept.name}: the archive is for PostgreSQL {kept.postgresql} from now on")
        catalogue = await read_marked_info(machine, kept.instance)
    _publish(kept.name, "faulty", find_faulty_backup(catalogue))
    _publish(kept.name, "backup", str(catalogue.last.ended) if catalogue.last else "")
    log = await read_written_wal(machine, kept.port)
    lineage = log.way
    try:
        await expire_old_backups(machine, kept.instance, catalogue, lineage, time.time())
    finally:  # an archive that refuses deletions still gets its backups
        rest_s = await complete_archive(machine, kept, catalogue, log, lineage)
    _publish(kept.name, "rest", f"{began} {began + rest_s}")


async def expire_old_backups(machine: Runner, instance: str, found: Info, way: Lineage, now: float) -> None:
    """Delete the backups and WAL beyond the retention period, unless no good backup would remain.

    ``found`` is the archive's catalogue, and ``way`` the primary's timeline ancestry. Success is recorded until the
    next boot, so a killed expiry is repeated.
    """
    keep_s = int(await read_option(machine, "repo1-retention-full")) * DAY_S
    name = get_repository(machine).qualify(instance)
    expiry, record = plan_expiry(found, keep_s, now), Path(SOCKETS, f"{name}.archive-expired")
    if expiry is None or (record.exists() and record.read_text(encoding="utf-8").strip() == expiry.oldest.label):
        return
    if not can_expire(found, expiry, way, (await read_outcomes(machine, instance)).values(), now):
        return
    await _repair(machine, instance, found)
    if await expire(machine, instance, expiry):
        _publish(name, "expired", expiry.oldest.label)
        _note(f"{name}: the backups and the WAL before {expiry.oldest.label} have expired [event: discarded]")


async def complete_archive(machine: Runner, kept: KeptInstance, found: Info, log: WrittenLog, way: Lineage) -> int:
    """Push missing WAL of the instance ``kept``, and take a due backup; return the seconds until more may be due.

    ``found`` is the archive's catalogue, ``log`` the primary's WAL state, and ``way`` its timeline ancestry. The
    status file "window" gets a warning if a restore can't reach the present.
    """
    await wake_archiver(machine, kept)
    superseded = await confirm_timeline(machine, kept, found, way)
    gap, was_complete = await push_missing_wal(machine, kept, found, log, way)
    find_due = partial(
        find_due_backup,
        found,
        full_s=kept.full_s,
        differential_s=kept.differential_s,
        gap=gap,
        way=way,
        schedule=kept.find_schedule("backup"),
    )
    wanted = find_due(time.time())
    window = superseded or since_set_back(found, way)
    _publish(kept.name, "window", window and f"{kept.name}: {window}")
    if wanted is not None:
        _note(f"{kept.name}: a {wanted.kind} backup is due: {wanted.why}")
        await _repair(machine, kept.instance, found)
        await psql_long(machine, kept.port, pgbackrest.BEFORE, what="the checkpoint")
        await _back_up(machine, kept, wanted.kind)
        _publish(kept.name, "backup", str(int(time.time())))
        _publish(kept.name, "window", superseded and f"{kept.name}: {superseded}")
    return next((rest_s for rest_s in RESTS_S if was_complete and not find_due(time.time() + rest_s)), 0)


async def _repair(machine: Runner, instance: str, found: Info) -> None:
    """Repair pgBackRest's metadata files from their second copies; a failure must not block a backup or an expiry."""
    try:
        for name in await repair_twins(machine, instance, found) if found.backups else ():
            _note(f"{instance}: repaired {name} from its twin")
    except Unavailable as error:
        _note(f"{instance}: the catalogues were not checked: {error}")


async def confirm_timeline(machine: Runner, kept: KeptInstance, found: Info, way: Lineage) -> str:
    """Record in the archive that recoveries follow the primary's timeline ancestry ``way``.

    Return a warning if they follow another primary's later timeline instead, and otherwise "".
    """
    if not found.archive_id:
        return ""
    chosen = (await record_timeline(machine, kept.instance, found, kept.paths.data, way)).chosen
    if chosen <= way.timeline:
        return ""
    return (
        f"the primary is on timeline {way.timeline}, but a recovery follows another primary's timeline {chosen}; "
        f"if that primary is gone, run 'tuchanka switchover {kept.instance}'"
    )


async def wake_archiver(machine: Runner, kept: KeptInstance) -> None:
    """Reload the server after a failed push, so that its archiver retries now instead of within a minute."""
    failed = Path(SOCKETS, f"{kept.name}.push-failed")
    if failed.exists():
        failed.unlink(missing_ok=True)
        await psql(machine, kept.port, "SELECT pg_reload_conf();")


async def push_missing_wal(
    machine: Runner, kept: KeptInstance, found: Info, log: WrittenLog, way: Lineage
) -> tuple[str, bool]:
    """Push the WAL that the archive lacks since its last backup, and earlier WAL of a former primary.

    ``found`` is the archive's catalogue, ``log`` the primary's WAL state, and ``way`` its timeline ancestry. Return
    the first segment that is lost or "", and whether the archive lacked nothing. A new primary's slots retain its
    predecessor's WAL until the timeline is published here.
    """
    last = way.last(found)
    if last is None or not found.archive_id:
        _publish(kept.name, "timeline", str(way.timeline))
        return "", False
    wal = Path(kept.paths.data, "pg_wal")
    unchecked = _find_first_unchecked(kept.name, last, log)
    local = {*segments((file.name for file in wal.iterdir()), log.segment_bytes)}
    begin = min((unchecked, *list_inherited_segments(local, found, log)), key=lambda segment: segment.number)
    absent, whole = await find_missing_wal(machine, kept.instance, found.archive_id, log, begin)
    missing = [segment for segment in absent if segment.number >= unchecked.number or segment in local]
    lost = ""
    others = {*await list_repositories(machine)} - {get_repository(machine)} if missing else ()
    for segment in missing:
        name = segment_name(segment, log.segment_bytes)
        if (wal / name).exists():
            await _push(machine, kept.instance, wal / name)
        elif not (others and await _copy_segment(machine, kept, name, *others)):
            lost, others = lost or name, ()
    if whole is not None:
        _publish(kept.name, "whole", f"{last.label} {segment_name(whole, log.segment_bytes)}")
    _publish(kept.name, "timeline", str(way.timeline))
    return lost, not missing


async def _copy_segment(machine: Runner, kept: KeptInstance, name: str, source: Repository) -> bool:
    """Push a segment that only the other repository still has; say whether that repository has supplied it."""
    file = Path(SOCKETS, f"{kept.name}.archive-copy", name)
    await machine.run(["sh", "-ec", 'rm -rf "$0"; mkdir -m 700 "$0"', str(file.parent)])
    fetch = pgbackrest.command(kept.instance, "archive-get", name, str(file))
    try:
        done = await run_long(use_repository(machine, source), fetch, what=f"the download of {name}", check=False)
        if not done.status:
            await _push(machine, kept.instance, file)
    finally:
        file.unlink(missing_ok=True)
    return not done.status


async def _back_up(machine: Runner, kept: KeptInstance, kind: Kind, *options: str) -> None:
    """Run a backup for as long as it makes progress; if the standby is too far behind, repeat it from the primary."""
    sharing = asyncio.create_task(_share_link())
    try:
        backup = pgbackrest.backup_command(kept.instance, kind, *options, version=kept.postgresql)
        await run_long(machine, backup, what="the backup")
    except CommandFailed as error:
        if options or pgbackrest.STANDBY_LATE not in error.output:
            what = f"'pgbackrest backup' failed: {pgbackrest.reason(error.output)}"
            raise DeploymentError(what, code="backup-failed") from error
    else:
        return
    finally:
        sharing.cancel()
    _note(f"{kept.name}: the standby is behind, so the backup reads the primary")
    await _back_up(machine, kept, kind, pgbackrest.FROM_PRIMARY)


async def _share_link() -> None:
    """Keep limiting the TCP bandwidth of this program's child processes (the backup), until cancelled."""
    share = LinkShare()
    while True:
        processes = list_processes()
        family = add_descendants(processes, {pid for pid in processes if processes[pid].parent == os.getpid()})
        for _ in range(10):  # a listing is slow beside thousands of sessions
            await asyncio.sleep(ADJUST_EVERY_S)
            share.adjust(family)


async def _push(machine: Runner, instance: str, file: Path) -> None:
    await _run_pgbackrest(machine, pgbackrest.push_command(instance, str(file)), PUSH_S)
    _note(f"{instance}: the archive lacked {file.name}, which has now been archived")


async def _run_pgbackrest(machine: Runner, argv: Sequence[str], timeout: float) -> str:
    """Return a command's output, or raise ``DeploymentError`` with pgBackRest's reason."""
    try:
        return (await machine.run(argv, timeout=timeout)).stdout
    except CommandFailed as error:
        what = " ".join(word for word in argv if not word.startswith("-"))
        raise DeploymentError(f"'{what}' failed: {pgbackrest.reason(error.output)}") from error


def _find_first_unchecked(instance: str, last: Backup, log: WrittenLog) -> Segment:
    """Return the first segment that no earlier run on this timeline has checked."""
    first = parse_segment(last.first, log.segment_bytes)
    if first is None:
        raise DeploymentError(f"the backup {last.label} begins with a file that isn't a WAL segment: {last.first!r}")
    try:
        label, name = Path(SOCKETS, f"{instance}.archive-whole").read_text(encoding="utf-8").split()
    except (OSError, ValueError):
        return first
    known = parse_segment(name, log.segment_bytes)
    if known is None or label != last.label or known.timeline != log.current.timeline:
        return first
    return max(known, first, key=lambda segment: segment.number)


def _publish(instance: str, subject: str, text: str) -> None:
    """Write ``text`` to the status file ``INSTANCE.archive-SUBJECT``, or delete that file if the text is empty.

    The next run reads these files, as do check.sh.j2, hazards.sh, is_due.sh and wal_slots.pl.
    """
    file = Path(SOCKETS, f"{instance}.archive-{subject}")
    if text:
        file.write_text(f"{text}\n", encoding="utf-8")
    else:
        file.unlink(missing_ok=True)


def _note(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()
