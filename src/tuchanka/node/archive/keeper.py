"""The keeper of an instance's archive, a program of the nodes: ``archive-keeper INSTANCE``.

It runs where the primary is, every quarter of a minute. What it does follows from what is there, not from what it
did before, so it may be killed at any moment, and the next primary's goes on: it begins the archive, gives it the log
that it lacks and that this node still has (an old primary may have been lost before it had archived it), and makes a
backup when one is due. Only Python's standard library is there besides these modules.
"""

import asyncio
import sys
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from tuchanka.base.errors import CommandFailed, DeploymentError, TuchankaError
from tuchanka.base.instance_paths import PG_SOCKETS as SOCKETS
from tuchanka.base.runner import Runner
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.contents import WrittenLog, info, lacking, written_log
from tuchanka.node.archive.lineage import Lineage, since_set_back
from tuchanka.node.archive.paths import KEPT, KeptInstance, read_kept
from tuchanka.node.archive.pgbackrest import Backup, Info, Kind, Unavailable
from tuchanka.node.postgres.long_work import psql_long, run_long
from tuchanka.node.postgres.psql import NOT_CONNECTED, psql
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.wal import Segment, parse_segment, segment_name

CLOCKS_S = 60
"""A backup that ended so much later than now was made by a clock that this one doesn't agree with."""


@dataclass(frozen=True, slots=True)
class Due:
    """A backup that is due; ``why`` completes "…, because"."""

    kind: Kind
    why: str


class ClockError(Exception):
    """The clock is behind the newest backup: by how many seconds."""

    def __init__(self, seconds: float) -> None:
        super().__init__(seconds)
        self.seconds = seconds


def due(
    info: Info, now: float, *, full_s: int, differential_s: int, gap: str = "", way: Lineage | None = None
) -> Due | None:
    """Return the backup that is due at ``now`` (seconds since 1970).

    ``gap`` names a WAL file that the archive lacks and that no node has any more: then a restore can't get from
    the last backup to now, and a new one is due at once. So it is where the last one isn't on the ``way`` to the
    primary's timeline.

    Raises:
        ClockError: the newest backup is in the future.
    """
    full, last = info.last_full, info.last
    if full is None or last is None:
        return Due("full", "there is none yet")
    if last.ended > now + CLOCKS_S:
        raise ClockError(last.ended - now)
    if now - full.ended >= full_s:
        return Due("full", f"the last full backup, {full.label}, is {_hours(now - full.ended)} old")
    if way is not None and not way.has(last):
        return Due("diff", f"the last backup, {last.label}, is on an abandoned timeline")
    if gap:
        return Due("diff", f"the archive lacks {gap}, and recovery can't cross that gap")
    if now - last.ended >= differential_s:
        return Due("diff", f"the last backup, {last.label}, is {_hours(now - last.ended)} old")
    return None


def _hours(seconds: float) -> str:
    return f"{seconds / 3600:.1f} h" if seconds >= 3600 else f"{seconds / 60:.0f} min"


ASK_S = 30.0
PUSH_S = 60.0
MOST_PUSHED = 64
"""Files that one run gives to the archive; the next run goes on."""


def main() -> int:
    """Run once for the instance that the argument names; return the exit status."""
    if len(sys.argv) != 2:
        return _say("usage: archive-keeper INSTANCE", 2)
    try:
        kept = read_kept(Path(KEPT).read_text(encoding="utf-8"), sys.argv[1])
    except (OSError, ValueError, KeyError, TypeError):
        return _say(f"{KEPT} has no entry for {sys.argv[1]}: run 'tuchanka apply'", 2)
    return run(ThisMachine(""), kept)


def run(machine: Runner, kept: KeptInstance) -> int:
    """Do what is to be done now, and say what keeps it from that; return the exit status."""
    try:
        asyncio.run(keep(machine, kept))
    except Unavailable as error:
        return _say(f"{kept.instance}: the archive's storage can't be read: {error}", 1)
    except CommandFailed as error:
        # A server that is starting or stopping is the cluster's business, and no problem of the archive.
        if error.status == NOT_CONNECTED:
            return _say(f"{kept.instance}: PostgreSQL does not accept connections now", 0)
        return _say(f"{kept.instance}: {error}", 1)
    except TuchankaError as error:
        return _say(f"{kept.instance}: {error}", 1)
    return 0


async def keep(machine: Runner, kept: KeptInstance) -> None:
    """Do what is to be done now.

    Raises:
        Unavailable: the store can't be asked; why.
        TuchankaError: what failed, and why.
    """
    found = await info(machine, kept.instance)
    if not found.exists:
        await _do(machine, pgbackrest.create_command(kept.instance), ASK_S)
        _note(f"{kept.instance}: began the archive")
        found = await info(machine, kept.instance)
    elif found.version != str(kept.postgresql):
        await _do(machine, pgbackrest.upgrade_command(kept.instance), ASK_S)
        _note(f"{kept.instance}: the archive is for PostgreSQL {kept.postgresql} from now on")
        found = await info(machine, kept.instance)
    await wake(machine, kept)
    log = await written_log(machine, kept.port)
    way = Lineage(log.current.timeline, log.history)
    gap = await complete(machine, kept, found, log, way)
    try:
        wanted = due(found, time.time(), full_s=kept.full_s, differential_s=kept.differential_s, gap=gap, way=way)
    except ClockError as error:
        raise DeploymentError(
            f"the clock is {error.seconds:.0f} s behind the newest backup: correct the node's clock"
        ) from error
    window = since_set_back(found, way)
    _tell(kept.instance, window)
    if wanted is not None:
        _note(f"{kept.instance}: a {wanted.kind} backup is due: {wanted.why}")
        await psql_long(machine, kept.port, pgbackrest.BEFORE, what="the checkpoint")
        await _back_up(machine, kept.instance, wanted.kind)
        _tell(kept.instance, "")


async def wake(machine: Runner, kept: KeptInstance) -> None:
    """Have the archiver try at once what waits since the store failed; by itself it would wait for up to a minute.

    A new reading of the configuration wakes it. It happens only while the last push has failed.
    """
    failed = Path(SOCKETS, f"{kept.instance}.push-failed")
    if failed.exists():
        failed.unlink(missing_ok=True)
        await psql(machine, kept.port, "SELECT pg_reload_conf();")


async def complete(machine: Runner, kept: KeptInstance, found: Info, log: WrittenLog, way: Lineage) -> str:
    """Give the archive what it lacks since its last backup; return the name of the first file that no node has."""
    last = way.last(found)
    if last is None or not found.archive_id:
        return ""
    wal = Path(kept.paths.data, "pg_wal")
    begin, known = _begin(kept.instance, last, log)
    if not known:
        await complete_histories(machine, kept.instance, found.archive_id, wal, (*log.history, log.current.timeline))
    missing, whole = await lacking(machine, kept.instance, found.archive_id, log, begin)
    lost = ""
    for pushed, one in enumerate(missing):
        name = segment_name(one, log.segment_bytes)
        if not (wal / name).exists():
            lost = lost or name
        elif pushed < MOST_PUSHED:
            await _push(machine, kept.instance, wal / name)
    if whole is not None:
        _remember(kept.instance, last, segment_name(whole, log.segment_bytes))
    return lost


async def complete_histories(
    machine: Runner, instance: str, archive_id: str, wal: Path, timelines: Iterable[int]
) -> None:
    """Give the archive the histories of timelines that it lacks.

    A recovery looks for the newest timeline one after another, and stops at the first that isn't there: with a hole
    among them it would end on an old one. A server that was promoted while it archived nothing has left one.
    """
    answer = await _do(machine, pgbackrest.histories_command(instance, archive_id), ASK_S)
    there = pgbackrest.parse_names(answer)
    for timeline in timelines:
        name = f"{timeline:08X}.history"
        if timeline > 1 and name not in there and (wal / name).exists():
            await _push(machine, instance, wal / name)


async def _back_up(machine: Runner, instance: str, kind: Kind) -> None:
    """Make a backup, for as long as it makes progress."""
    try:
        await run_long(machine, pgbackrest.backup_command(instance, kind), what="the backup")
    except CommandFailed as error:
        raise DeploymentError(f"'pgbackrest backup' failed: {pgbackrest.reason(error.output)}") from error


async def _push(machine: Runner, instance: str, file: Path) -> None:
    await _do(machine, pgbackrest.push_command(instance, str(file)), PUSH_S)
    _note(f"{instance}: the archive lacked {file.name}, which has now been archived")


async def _do(machine: Runner, argv: Sequence[str], timeout: float) -> str:
    """Run a command to its end and return what it wrote.

    Raises:
        DeploymentError: it failed; pgBackRest's own reason.
        DeadlineExceeded, MachineError: see ``Runner.run``.
    """
    try:
        return (await machine.run(argv, timeout=timeout)).stdout
    except CommandFailed as error:
        what = " ".join(word for word in argv if not word.startswith("-"))
        raise DeploymentError(f"'{what}' failed: {pgbackrest.reason(error.output)}") from error


def _begin(instance: str, last: Backup, log: WrittenLog) -> tuple[Segment, bool]:
    """Return from where on the archive has to be looked at, and whether it was whole up to there.

    Otherwise it is since the last backup. What was whole on another timeline may have been left by this one since.
    """
    first = parse_segment(last.first, log.segment_bytes)
    if first is None:
        raise DeploymentError(f"the backup {last.label} begins with a file that isn't a WAL segment: {last.first!r}")
    try:
        label, name = _memory(instance).read_text(encoding="utf-8").split()
    except (OSError, ValueError):
        return first, False
    known = parse_segment(name, log.segment_bytes)
    if known is None or label != last.label or known.timeline != log.current.timeline:
        return first, False
    return max(known, first, key=lambda one: one.number), True


def _remember(instance: str, last: Backup, name: str) -> None:
    """Keep what is whole until the next boot, so that not everything is listed each time."""
    new = _memory(instance).with_suffix(".new")
    new.write_text(f"{last.label} {name}\n", encoding="utf-8")
    new.replace(_memory(instance))


def _tell(instance: str, window: str) -> None:
    """Leave what ``status`` says of the archive until a backup is made (templates/check.sh.j2)."""
    file = Path(SOCKETS, f"{instance}.archive-window")
    if window:
        file.write_text(f"{instance}: {window}\n", encoding="utf-8")
    else:
        file.unlink(missing_ok=True)


def _memory(instance: str) -> Path:
    return Path(SOCKETS, f"{instance}.archive-whole")


def _note(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def _say(text: str, status: int) -> int:
    sys.stderr.write(f"{text}\n")
    return status
