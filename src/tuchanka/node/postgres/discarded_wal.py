"""Saves the WAL that only one copy has, before a rewind or a new copy discards it.

The saved segments have to leave 256 MiB free, or 5 % of a disk below 5 GiB. Otherwise the restore changes nothing.
"""

from dataclasses import dataclass

from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.queries import TIMELINE
from tuchanka.base.runner import Runner
from tuchanka.base.sizes import size
from tuchanka.base.system_paths import PATHS
from tuchanka.node.postgres.controldata import lsn, parse_controldata, parse_history
from tuchanka.node.postgres.copy_space import RESERVE_BYTES
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.pg_ctl import runs
from tuchanka.node.postgres.probes import explain_failed_probe, render_controldata
from tuchanka.node.postgres.psql import psql

SAVED = f"{PATHS.home}/discarded-wal"
KEPT = 10
"""The number of directories that are kept for each instance; the oldest go first."""
FILE_S = 120.0
HISTORY = "pg_read_file('pg_wal/' || left(pg_walfile_name(pg_current_wal_lsn()), 8) || '.history', 0, 1 << 20, true)"
"""SQL for the history of a primary's timeline."""
ALL_WAL = "0/0"
# Arguments: pg_wal, the size of a segment, the first LSN that matters, the directory of the saved WAL.
# A segment is left out only if its first two pages show that it is recycled: they have other positions than its name.
UNSAVED = """\
[ -e "$1" ] || exit 0
cd "$1"
is_unwritten() { address=$(od -An -j$(($1 + 8)) -N8 -td8 "$file") && [ "$address" -ne $((position + $1)) ]; }
for file in [0-9A-F]???????????????????????; do
    case $file in *[!0-9A-F]*) continue ;; esac
    number=${file#????????}
    position=$((0x${number%????????} << 32 | 0x${number#????????} * $2))
    [ $((position + $2)) -le "$3" ] || [ -e "$4/$file" ] || { is_unwritten 0 && is_unwritten 8192; } || echo "$file"
done
"""
# Arguments: the directory, the data directory. Prints the free and total blocks, their size, and both devices.
SPACE = 'to=$1; until [ -e "$to/" ]; do to=${to%/*}; done; stat -f -c "%a %b %S" "$to/"; stat -c %d "$to/" "$2/"'
# Arguments: the directory, then files in it.
UNDO = 'cd "$0" && rm -f half "$@" && rmdir --ignore-fail-on-non-empty "$0"'
VANISHED = 3
# Arguments: the file, the directory. A file that is there is of an interrupted restore, and may be the better one.
# A restore and the rewind of a Patroni that has just booted may save the same WAL.
COPY = f"""\
umask 077
mkdir -p "$2"; cd "$2"
exec 9< .; flock 9
[ ! -e "${{1##*/}}" ] || exit 0
cp --sparse=always "$1" half || {{ rm -f half; [ -e "$1" ] || exit {VANISHED}; exit 1; }}
sync half; mv half "${{1##*/}}"; sync .
"""
# Arguments: pg_controldata, the data directory.
DROP_LATER = """\
timeline=$(LC_ALL=C "$1" -D "$2" | sed -n "s/^Min recovery ending loc's timeline: *//p")
[ "$timeline" -gt 0 ] || exit 0
for file in "$2"/pg_wal/????????????????????????; do
    name=${file##*/}
    if [ "$((0x${name%????????????????}))" -gt "$timeline" ]; then rm "$file"; fi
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
        """The sentence by which a restore announces that it saves this WAL."""
        return f"save its WAL from {self.begin} on, which the primary does not have, in {self.directory}"


@dataclass(frozen=True, slots=True)
class UnsavedWal:
    """The ``files`` that are still to be saved, and the ``free`` and ``total`` bytes of the disk that gets them."""

    wal: DiscardedWal
    files: tuple[str, ...] = ()
    free: int = 0
    total: int = 0
    shares_disk: bool = False
    """The data directory is on that disk, too."""

    @property
    def bytes(self) -> int:
        """The size of the files."""
        return len(self.files) * self.wal.segment_bytes

    def check_space(self, node: str) -> None:
        """Raise ``DeploymentError`` unless the files leave a reserve: other servers may be using that disk."""
        reserve = min(RESERVE_BYTES, self.total // 20)
        if self.bytes + reserve > self.free:
            why = f"it needs {size(self.bytes)} and a reserve of {size(reserve)}, but {size(self.free)} are free"
            raise _explain_unsaved(self.wal, node, why)


def _explain_unsaved(wal: DiscardedWal, node: str, why: str) -> DeploymentError:
    what = f"{wal.instance}: the WAL that the restore would discard can't be saved: {why}"
    hint = f"free disk space in {SAVED}, or link that directory to another disk"
    return DeploymentError(what, where=node, hint=hint, code="wal-not-saved")


def find_own_start(timeline: int, primary_timeline: int, history: str) -> str | None:
    """Return the LSN from which the primary lacks a timeline's WAL; ``None`` for the primary's own timeline. Pure.

    A timeline that the primary's ``history`` does not name, such as that of a lost successor, gives ``ALL_WAL``.
    """
    return None if timeline == primary_timeline else parse_history(history).get(timeline, ALL_WAL)


async def find_discarded(machine: Runner, paths: InstancePaths, primary: Runner, port: int) -> DiscardedWal | None:
    """Return what a stopped former primary has written after its successor's promotion, as far as its files tell."""
    command = f"{runs(paths.data)} || {render_controldata(paths)}"
    shown = await machine.run(["sh", "-c", command], check=False)
    if shown.status:
        raise explain_failed_probe(machine, f"the inspection of {paths.instance}", shown)
    if not shown.stdout:
        return None
    data = parse_controldata(shown.stdout, where=machine.name)
    answer = await psql(primary, port, f"select {TIMELINE}; select {HISTORY};", sockets=paths.sockets)
    timeline, _, history = answer.stdout.partition("\n")
    begin = find_own_start(data.timeline, int(timeline), history)
    if begin is None or not (data.crashed or lsn(data.position) > lsn(begin)):
        return None
    return DiscardedWal(paths.instance, data.system, data.timeline, begin, data.segment_bytes)


async def list_unsaved(machine: Runner, paths: InstancePaths, wal: DiscardedWal) -> UnsavedWal:
    """Return the segments, of any timeline, that have some of the WAL and are not saved yet."""
    argv = ["sh", "-ec", UNSAVED, "wal", f"{paths.data}/pg_wal", str(wal.segment_bytes), str(lsn(wal.begin))]
    argv.append(wal.directory)
    listed = await run_long(machine, argv, user="postgres", what="the listing of the WAL", check=False)
    if listed.status:
        raise explain_failed_probe(machine, f"the listing of the WAL of {wal.instance}", listed)
    if not (files := tuple(listed.stdout.split())):
        return UnsavedWal(wal)
    space = await machine.run(["sh", "-ec", SPACE, "space", wal.directory, paths.data], user="postgres")
    free, total, block_bytes, disk, data_disk = map(int, space.stdout.split())
    return UnsavedWal(wal, files, free * block_bytes, total * block_bytes, disk == data_disk)


async def save_wal(machine: Runner, paths: InstancePaths, wal: DiscardedWal) -> None:
    """Copy a stopped server's segments with the WAL that a restore will discard to ``wal.directory``.

    They are copied one by one, so that no deadline depends on their number. The oldest saved directories are deleted.

    Raises:
        WalVanished: another program has removed a segment meanwhile.
        DeploymentError: the segments do not fit, or one can't be copied.
    """
    unsaved = await list_unsaved(machine, paths, wal)
    unsaved.check_space(machine.name)
    for count, file in enumerate(unsaved.files):
        argv = ["sh", "-ec", COPY, "save-wal", f"{paths.data}/pg_wal/{file}", wal.directory]
        done = await machine.run(argv, user="postgres", timeout=FILE_S, check=False)
        if done.status == VANISHED:
            what = f"{wal.instance}: the WAL segment {file} was removed before it could be saved"
            raise WalVanished(what, where=machine.name, hint="stop the program that changes the data directory")
        if done.status:  # pg_wal still has these files, and the disk may be full
            undo, copied = ["xargs", "sh", "-c", UNDO, wal.directory], "\n".join(unsaved.files[:count]).encode()
            await run_long(
                machine, undo, stdin=copied, user="postgres", what="the deletion of saved WAL", check=False
            )
            raise _explain_unsaved(wal, machine.name, done.stderr.strip())
    # Even without a segment, the directory lets Patroni rewind (node/guard/rewind.py).
    await machine.run(["sh", "-c", 'umask 077; mkdir -p "$0"', wal.directory], user="postgres")
    prune = ["sh", "-c", PRUNE, "prune", f"{SAVED}/{wal.instance}"]
    await run_long(machine, prune, user="postgres", what="the deletion of saved WAL", check=False)


def drop_later_timelines_command(paths: InstancePaths) -> list[str]:
    """Return the command that deletes the WAL segments that pg_rewind has left of timelines above the primary's.

    With that timeline's first segment the copy would count as the most advanced in an election, and as diverged in
    the next restore.
    """
    return ["sh", "-ec", DROP_LATER, "pg_wal", f"{paths.programs}/pg_controldata", paths.data]
