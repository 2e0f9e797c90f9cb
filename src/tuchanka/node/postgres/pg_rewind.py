"""Runs pg_rewind on a stopped copy, as a unit that marks the data as half changed until the result is checked.

However little has diverged, pg_rewind copies each page that has changed since the last common checkpoint, and before
PostgreSQL 19 all of the primary's pg_wal. A command's rewind logs in as the temporary role ``rewinder_NODE``, which
can only read files.
"""

from collections.abc import Sequence
from pathlib import Path

from tuchanka.base.instance_paths import FETCH, InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.postgres import copy_checks, data_files, own_files
from tuchanka.node.postgres.discarded_wal import drop_later_timelines_command
from tuchanka.node.postgres.pages import LIST, Fork
from tuchanka.node.postgres.wal_reader import READER
from tuchanka.node.postgres.work_state import Note
from tuchanka.node.postgres.work_unit import Command, Work

# pg_rewind gives up at the first file that its restore_command doesn't get (node/archive/fetch.pl).
PATIENT = "ARCHIVE_FETCH=patient"
FLUSH = 'for place in "$0" "$0/pg_wal" "$0"/pg_tblspc/*; do [ ! -e "$place" ] || sync -f "$place/"; done'
"""One flush of each file system; pg_rewind's own flush waits for the disk once for each file, changed or not."""
# Arguments: the data directory, that of the configuration, then the command. Before PostgreSQL 15, the server
# that pg_rewind runs reads postgresql.conf in the data directory. ``own_files`` puts a file of that name back.
WITH_CONFIG = """\
file=$1/postgresql.conf real=$2/postgresql.conf; shift 2
[ ! "$file" -ef "$real" ] || exec "$@"
rm -f "$file"
echo "include '$real'" > "$file"
"$@"
rm -f "$file"
"""
SKIP_RECOVERY = Path(__file__).with_name("skip_recovery.pl").read_text(encoding="utf-8")
FUNCTIONS = (
    "pg_ls_dir(text, boolean, boolean)",
    "pg_stat_file(text, boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text, bigint, bigint, boolean)",
)


def make_fetch_command(instance: str) -> list[str]:
    """Return the command that gets a WAL segment from the archive, without the segment's name and its target."""
    return ["env", PATIENT, FETCH, instance]


async def run_rewind(
    machine: Runner,
    paths: InstancePaths,
    server: str,
    locations: Sequence[str],
    note: Note,
    *,
    fork: Fork,
    archived: bool,
) -> None:
    """Rewind to the primary that ``server`` connects to, and remove the password file ``paths.rewinder``.

    Raises:
        WalLost: the copy can't be rewound, and is unchanged.
        CommandFailed, DeadlineExceeded: the rewind or its check has failed; changed data is marked as half changed.
    """
    mark, signal = paths.rewinding, f"{paths.data}/standby.signal"
    await data_files.make_directories(machine, paths, locations, replacing=False)
    command = [f"{paths.programs}/pg_rewind", "--target-pgdata", paths.data, "--source-server", server]
    command += ["--progress", "--no-sync"]
    if paths.version >= 15:
        command += ["--config-file", f"{paths.config}/postgresql.conf"]
    else:
        command = ["sh", "-ec", WITH_CONFIG, "pg_rewind", paths.data, paths.config, *command]
    if archived:
        command = ["env", PATIENT, *command, "--restore-target-wal"]
    fetch = make_fetch_command(paths.instance) if archived else []
    commands = (
        copy_checks.make_scan_command("begin", paths, fork),
        own_files.as_command(paths, "save"),
        # Data that crashed may be recovered first, by a single-user server, which can't be a standby.
        Command(["sh", "-c", f"touch {mark} && sync -f {mark} && rm -f {signal}"]),
        Command(["perl", "-e", SKIP_RECOVERY, paths.programs, paths.data, READER]),
        data_files.as_command(paths, "part", locations),
        copy_checks.make_scan_command("follow", paths, fork, *command),
        copy_checks.make_finish_command(paths),
        copy_checks.make_prepared_command(paths.programs, paths.data, fetch),
        Command(["sh", "-ec", FLUSH, paths.data]),
        data_files.as_command(paths, "join"),
        Command(drop_later_timelines_command(paths)),
        own_files.as_command(paths, "put-back"),
        Command(["sh", "-c", f"touch {signal} && sync -f {signal} && rm -f {mark} && sync {paths.data}/.."]),
        Command(["rm", "-f", paths.rewinder, f"{paths.data}{LIST}"], cleanup=True),
    )
    work = Work("rewind", paths, commands, program="pg_rewind", throttled=True)
    await copy_checks.run_checked_work(machine, work, note)
