"""Saves the WAL that only one copy has, before a rewind or a new copy discards it."""

from dataclasses import dataclass

from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.base.system_paths import PATHS
from tuchanka.node.postgres.controldata import lsn, parse_controldata, parse_history
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.pg_ctl import runs
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.wal import Segment, segment_name

SAVED = f"{PATHS.home}/discarded-wal"
KEPT = 10
"""The number of directories that are kept for each instance; the oldest go first."""
FILE_S = 120.0
HISTORY = "pg_read_file('pg_wal/' || left(pg_walfile_name(pg_current_wal_lsn()), 8) || '.history', 0, 1 << 20, true)"
"""SQL for the history of a primary's timeline."""
# Arguments: pg_wal, the size of a segment, the first LSN that matters.
# The first page of a recycled segment has another position than its name.
WRITTEN = """\
cd "$1" || exit 0
for file in ????????????????????????; do
    number=${file#????????}
    position=$((0x${number%????????} << 32 | 0x${number#????????} * $2))
    [ $((position + $2)) -gt "$3" ] || continue
    [ "$(od -An -j8 -N8 -tu8 "$file" | tr -d ' ')" != "$position" ] || echo "$file"
done
"""
VANISHED = 3
# Arguments: the file, the directory. A file that is there is of an interrupted restore, and may be the better one.
COPY = f"""\
umask 077
mkdir -p "$2"; cd "$2"
[ ! -e "${{1##*/}}" ] || exit 0
cp --sparse=always "$1" half || {{ rm -f half; [ -e "$1" ] || exit {VANISHED}; exit 1; }}
sync half; mv half "${{1##*/}}"; sync .
"""
# Arguments: pg_controldata, the data directory.
DROP_LATER = """\
timeline=$(LC_ALL=C "$1" -D "$2" | sed -n "s/^Min recovery ending loc's timeline: *//p")
[ "$timeline" -gt 0 ] || exit 0
for file in "$2"/pg_wal/????????????????????????; do
    [ "$((0x$(basename "$file" | cut -c 1-8)))" -le "$timeline" ] || rm "$file"
done
"""
PRUNE = f'cd "$1" && ls -t | tail -n +{KEPT + 1} | xargs -r rm -rf'


class WalVanished(DeploymentError):
    """The data directory changed while its WAL was being saved."""

    code = "wal-vanished"


@dataclass(frozen=True, slots=True)
class DiscardedWal:
    """The WAL of one copy from the position ``begin`` on; ``system`` and ``timeline`` are the copy's."""

    instance: str
    system: str
    timeline: int
    begin: str
    segment_bytes: int

    @property
    def directory(self) -> str:
        """Where the WAL is saved; the same restore, run again, has the same directory."""
        return f"{SAVED}/{self.instance}/{self.timeline}-{self.begin.replace('/', '-')}-{self.system[-6:]}"

    @property
    def description(self) -> str:
        """What a step of a restore says."""
        return f"save its WAL from {self.begin} on, which the primary does not have, in {self.directory}"

    def includes(self, file: str) -> bool:
        """Say whether the segment of this name has any of the WAL, on whichever timeline."""
        first = segment_name(Segment(self.timeline, lsn(self.begin) // self.segment_bytes), self.segment_bytes)
        return file[8:] >= first[8:]


async def find_discarded(machine: Runner, paths: InstancePaths, primary: Runner, port: int) -> DiscardedWal | None:
    """Return what a stopped former primary has written after its successor's promotion, as far as its files tell."""
    command = f"! {runs(paths.data)} && LC_ALL=C {paths.programs}/pg_controldata -D {paths.data}"
    shown = await machine.run(["sh", "-c", command], check=False)
    if shown.status:
        return None
    data = parse_controldata(shown.stdout, where=machine.name)
    history = await psql(primary, port, f"select {HISTORY};", sockets=paths.sockets)
    begin = parse_history(history.stdout).get(data.timeline)
    if begin is None or not (data.crashed or lsn(data.position) > lsn(begin)):
        return None
    return DiscardedWal(paths.instance, data.system, data.timeline, begin, data.segment_bytes)


async def save_wal(machine: Runner, paths: InstancePaths, wal: DiscardedWal) -> None:
    """Copy the segments, one by one, so that no deadline depends on their number; the server is stopped.

    Raises:
        WalVanished: another program has removed a segment meanwhile.
        DeploymentError: a segment can't be copied.
    """
    source = f"{paths.data}/pg_wal"
    listing = ["sh", "-c", WRITTEN, "wal", source, str(wal.segment_bytes), str(lsn(wal.begin))]
    listed = await run_long(machine, listing, user="postgres", what="the listing of the WAL", check=False)
    for file in filter(wal.includes, listed.stdout.split()):
        argv = ["sh", "-ec", COPY, "save-wal", f"{source}/{file}", wal.directory]
        done = await machine.run(argv, user="postgres", timeout=FILE_S, check=False)
        if done.status == VANISHED:
            what = f"{wal.instance}: the WAL segment {file} was removed before it could be saved"
            raise WalVanished(what, where=machine.name, hint="stop the program that changes the data directory")
        if done.status:
            what = f"{wal.instance}: the WAL that the restore would discard can't be saved: {done.stderr.strip()}"
            hint = f"free disk space in {SAVED}, or link that directory to another disk"
            raise DeploymentError(what, where=machine.name, hint=hint, code="wal-not-saved")
    prune = ["sh", "-c", PRUNE, "prune", f"{SAVED}/{wal.instance}"]
    await run_long(machine, prune, user="postgres", what="the deletion of saved WAL", check=False)


def drop_later_timelines_command(paths: InstancePaths) -> list[str]:
    """Return the command that removes what pg_rewind has left of a timeline above the primary's.

    With that timeline's first segment the copy would count as the most advanced in an election, and as diverged in
    the next restore.
    """
    return ["sh", "-ec", DROP_LATER, "pg_wal", f"{paths.programs}/pg_controldata", paths.data]
