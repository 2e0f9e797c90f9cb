"""Recovers a delayed replica's stopped copy to a time, by a PITR in which that copy takes the place of a backup.

The command line runs this by SSH, so a rescue needs no ``apply`` first.

While the archive is unreachable, a rescue reaches only the WAL that the replica has fetched: usually the rest of one
segment. After an interruption, the replica replays nothing beyond the target.
"""

import json
import shlex
from dataclasses import asdict

from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.base.runner import Runner
from tuchanka.node.archive import apart
from tuchanka.node.archive.commits import split_commits
from tuchanka.node.archive.contents import read_any_repository
from tuchanka.node.archive.paths import Repository
from tuchanka.node.archive.pgbackrest import Backup
from tuchanka.node.archive.resolve import UNLIMITED, resolve_target
from tuchanka.node.archive.restore import FETCHER, UNATTENDED, Recovered, Recovery
from tuchanka.node.archive.target import Commit, RecoveryPoint, Target
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.controldata import ControlData, lsn, parse_controldata
from tuchanka.node.postgres.wal import Segment
from tuchanka.node.postgres.wal_reader import read_wal
from tuchanka.node.postgres.work_state import Note
from tuchanka.node.postgres.work_unit import Command
from tuchanka.node.replica import files
from tuchanka.node.replica.server import read_control_file
from tuchanka.node.restore.node_state import KeptInstance

PASSED = frozenset({"target-passed", "target-before-backup", "timeline-unreachable"})
OWN_WAL = "pg_wal"
"""The label of a copy whose recovery needs no archive."""
MARK = 'cat > "$0.new"; sync "$0.new"; mv "$0.new" "$0"'
FLUSH = 'sync "${0%/*}"'


def explain_passed(replica: str, instance: str, reached: str) -> InputError:
    """Return the refusal of a time that the copy has left behind."""
    hint = f"run 'tuchanka archive restore {instance} --aside --at' for an earlier time"
    return InputError(f"{instance} has already replayed {reached}", where=replica, hint=hint, code="target-passed")


def format_point(point: RecoveryPoint) -> str:
    """Return the text of ``UNVERIFIED``. A repeated rescue may find the replay ended, or the archive changed."""
    return json.dumps(asdict(point) | {"target": None})


def _parse_point(text: str, target: Target) -> RecoveryPoint:
    fields = json.loads(text)
    fields |= {name: fields[name] and Commit(**fields[name]) for name in ("kept", "discarded")}
    fields["segments"] = tuple(Segment(**segment) for segment in fields["segments"])
    fields["repositories"] = tuple(Repository(**place) for place in fields.get("repositories", [{}]))
    return RecoveryPoint(**fields | {"target": target, "backup": Backup(**fields["backup"])})


async def resolve_rescue(machine: Runner, kept: KeptInstance, target: Target, note: Note) -> RecoveryPoint:
    """Find the last commit up to the target: in the archive, or without the archive in the copy's own WAL.

    Raises:
        InputError: the copy has passed the target, or no commit follows the target.
        DeploymentError: the WAL up to the target can't be had.
    """
    read = ["sh", "-c", '[ ! -e "$0" ] || cat "$0"', f"{kept.paths.data}/{files.UNVERIFIED}"]
    if begun := (await machine.run(read, user="postgres")).stdout:
        return _parse_point(begun, target)
    data = parse_controldata(await read_control_file(machine, kept), where=machine.name)
    try:
        await read_any_repository(machine, kept.name)
    except DeploymentError as error:
        if point := await _resolve_in_own_wal(machine, kept, data, target):
            return point
        error.hint = "repeat the command when the archive is back, or read the replica as it is"
        raise
    try:
        return await resolve_target(machine, kept.paths, target, note, copy=data)
    except (InputError, DeploymentError) as error:
        if error.code in PASSED:
            raise explain_passed(machine.name, kept.name, f"WAL after {target}") from error
        if error.code in {"target-after-archive", "archive-gap"}:
            error.hint = "choose an earlier time"
        if error.code == "no-backup":
            error.what += " that is as old as the replica's copy"
        raise


async def _resolve_in_own_wal(
    machine: Runner, kept: KeptInstance, data: ControlData, target: Target
) -> RecoveryPoint | None:
    """A commit on each side of the target proves the point, however the WAL ends."""
    reached, size = lsn(data.position), data.segment_bytes
    start = max(lsn(data.redo), (reached // size - 1) * size)
    reading = await read_wal(machine, kept.paths, data.timeline, start, "--rmgr=Transaction", user="postgres")
    found = split_commits(reading.records.splitlines(), f"{target.at:%F %T.%f}", UNLIMITED)
    if not (found["kept"] and found["discarded"]):
        return None
    last, later = Commit(**found["kept"]), Commit(**found["discarded"])
    if later.begin < reached:
        raise explain_passed(machine.name, kept.name, f"WAL after {target}")
    numbers = range(reached // size, later.find_last_segment(size) + 1)
    segments = tuple(Segment(data.timeline, number) for number in numbers)
    copy = Backup(OWN_WAL, "full", 0, 0, "", "", data.redo, data.position, 0, 0, failed=False)
    return RecoveryPoint(target, copy, segments, size, last, later, data.timeline)


def choose_recovery_settings(point: RecoveryPoint) -> dict[str, str]:
    """Return the parameters of the replaying server. Pure."""
    stop = {"recovery_target": "immediate"} if point.is_end_of_backup else {"recovery_target_lsn": point.position}
    return {
        **apart.ALONE,
        **UNATTENDED,
        **stop,
        "restore_command": "false" if point.backup.label == OWN_WAL else f"sh {FETCHER} %f %p",
        "recovery_min_apply_delay": "0",
        "recovery_target_timeline": str(point.timeline),
        "recovery_target_inclusive": "on",
        "recovery_target_action": "promote",
    }


async def rescue_copy(machine: Runner, kept: KeptInstance, point: RecoveryPoint, note: Note) -> Recovered:
    """Replay up to the point, verify the result, and stop the server; an interrupted call is continued."""
    paths, mark = kept.paths, f"{kept.paths.data}/{files.UNVERIFIED}"
    await machine.run(["sh", "-ec", f"{MARK}; {FLUSH}", mark], stdin=format_point(point).encode(), user="postgres")
    recovery = Recovery(machine, paths, kept.name, kept.port, point, paths.log, note)
    settings = shlex.join(f"--{name}={value}" for name, value in choose_recovery_settings(point).items())
    async with recovery.resumable():
        await recovery.replay_with_tablespaces(lambda _: Command(pg_ctl.start_command(paths, settings)))
        recovered = await recovery.verify()
        await pg_ctl.stop(machine, paths)
    await machine.run(["sh", "-ec", f'rm "$0"; {FLUSH}', mark], user="postgres")
    return recovered
