"""pg_upgrade with --link: the data of one major version becomes that of a newer one, without a copy.

Source: pg_upgrade(1). The data files get a second name in the new data directory. Until the new server is started the
old data can be served again; from its first start on there is no way back.
"""

import re
from collections.abc import Awaitable

from tuchanka.base.connections import format_environment
from tuchanka.base.errors import CommandFailed, DeploymentError
from tuchanka.base.instance_paths import PG_SOCKETS, InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.postgres import storage
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.work_state import Note, ignore_note
from tuchanka.node.postgres.work_unit import Command, Work, run_work, stop_work

REPORTS = "pg_upgrade_output.d"
LOG = re.compile(r'Consult the last few lines of "([^"]+)"')
ERROR = re.compile(r"\b(?:error|ERROR|FATAL|PANIC): ")
KEEPS_STATISTICS = 18
"""From this new version on statistics come along."""
KEEPS_REPLICATION = 17
"""From this old version on logical replication slots do, and what a subscription has got already."""
REPLICATION = """
select 'slot ' || slot_name from pg_replication_slots where slot_type = 'logical' union all
 select 'subscription ' || subname from pg_subscription order by 1;
"""
# What a database or a role has for its clients doesn't end an upgrade.
PATIENT = (
    "env",
    format_environment(statement_timeout="0", lock_timeout="0", idle_in_transaction_session_timeout="0"),
)
# pg_upgrade writes the script where an extension has a newer version. Arguments: the script, sockets and port.
UPDATE_EXTENSIONS = 'test ! -e "$0" || exec psql -Xq -h "$1" -p "$2" -d postgres -f "$0"'

# Releases since November 2026 keep each column's version in the catalogue. Older ones, of any major version, can't
# read that. Source: the release notes of 17.12 (CVE-2026-6460), and "pg_attribute" in the manual.
COLUMN_VERSION = "pg_attver"
DATABASES = "select datname from pg_database where datallowconn;\n"
HAS_VERSIONS = "select exists (select from pg_attribute where array_to_string(attoptions, ' ') ~ 'pg_attver=');\n"

# Arguments: the old data, the new data, the work folder and the reports, which go with the new data otherwise.
# pg_upgrade takes the old data's control file away before it links anything.
TAKE_BACK = """\
if [ -e "$1/global/pg_control.old" ]; then mv "$1/global/pg_control.old" "$1/global/pg_control" || exit; fi
if [ -e "$2/$4" ]; then rm -rf "$3/$4" && mv "$2/$4" "$3"; fi
"""


def work_folder(new: InstancePaths) -> str:
    """Return where pg_upgrade works; it says there, too, that it has come to its end."""
    return f"{new.data}.upgrade"


def command(old: InstancePaths, new: InstancePaths, *words: str) -> list[str]:
    """Return the command line. Folders are those of the configuration, which names the data."""
    return [
        *PATIENT,
        f"{new.programs}/pg_upgrade",
        *(f"--old-bindir={old.programs}", f"--new-bindir={new.programs}"),
        *(f"--old-datadir={old.config}", f"--new-datadir={new.config}"),
        # Neither what the new server writes meanwhile nor what the old one reads belongs in an archive, and no
        # standby is there to confirm a commit.
        *(f"--{age}-options=-c archive_mode=off -c synchronous_standby_names=" for age in ("old", "new")),
        *("--link", "--jobs=2", *words),
    ]


def analyze(new: InstancePaths, port: int) -> tuple[list[str], ...]:
    """Return the commands that gather the statistics of the new version, what queries lack most first. Pure.

    Source: pg_upgrade(1), "Statistics". From 18 on it brings most of them along, but not how much has changed since,
    which is what autovacuum goes by.
    """
    command = [*PATIENT, f"{new.programs}/vacuumdb", "--all", "--quiet", f"--port={port}"]
    if new.version < KEEPS_STATISTICS:
        return ([*command, "--analyze-in-stages"],)
    return [*command, "--analyze-in-stages", "--missing-stats-only"], [*command, "--analyze-only"]


async def update_extensions(machine: Runner, new: InstancePaths, port: int) -> None:
    """Bring every extension to the version that the new server has, as far as that goes."""
    command = [
        *PATIENT,
        "sh",
        "-c",
        UPDATE_EXTENSIONS,
        f"{work_folder(new)}/update_extensions.sql",
        PG_SOCKETS,
        str(port),
    ]
    await run_long(machine, command, user="postgres", port=port, what="the update of the extensions", check=False)


async def lost(machine: Runner, old: InstancePaths, port: int) -> tuple[str, ...]:
    """Return the names of the logical replication slots and subscriptions that pg_upgrade doesn't bring along."""
    if old.version >= KEEPS_REPLICATION:
        return ()
    return tuple((await psql(machine, port, REPLICATION)).stdout.splitlines())


async def check_release(machine: Runner, old: InstancePaths, port: int, new: InstancePaths) -> None:
    """Raise ``DeploymentError`` for a release of the new version that can't read the running server's catalogue."""
    # Whether it is there at all, is another question.
    reads = ["sh", "-c", 'test ! -e "$0" || grep -q "$1" "$0"', f"{new.programs}/pg_dump", COLUMN_VERSION]
    if (await machine.run(reads, check=False)).status == 0:
        return
    for database in (await psql(machine, port, DATABASES)).stdout.splitlines():
        if (await psql(machine, port, HAS_VERSIONS, database=database)).stdout == "t\n":
            raise DeploymentError(
                f"its PostgreSQL {new.version} is an older release than {old.instance}'s {old.version}, "
                f"and can't read its catalogue (database {database})",
                where=machine.name,
                hint=f"install the newest release of {new.version}, or use --method logical",
            )


async def make_work_folder(machine: Runner, new: InstancePaths) -> None:
    """Make an empty folder for its files, in place of an earlier call's."""
    folder = work_folder(new)
    await storage.make_parents(machine, new)
    await storage.remove(machine, folder)
    await machine.run(["mkdir", "--mode=700", folder], user="postgres")


async def check(machine: Runner, old: InstancePaths, new: InstancePaths) -> None:
    """Have it look for whatever would keep it from its end; the old server may run, and nothing of it is changed.

    Raises:
        DeploymentError: something would; the reason.
    """
    argv = _in_work_folder(old, new, "--check")
    await _explain_failure(machine, old, new, run_long(machine, argv, user="postgres", what="pg_upgrade --check"))


async def link(machine: Runner, old: InstancePaths, new: InstancePaths, note: Note = ignore_note) -> None:
    """Make the new data, in a unit on the machine (``work_unit``); both servers are stopped.

    Raises:
        DeploymentError: it failed; the reason. ``take_back`` makes the old data usable again.
    """
    commands = (Command(_in_work_folder(old, new)), Command(["touch", f"{work_folder(new)}/done"]))
    await _explain_failure(machine, old, new, run_work(machine, Work("pg_upgrade", new, commands), note))


async def linked(machine: Runner, new: InstancePaths) -> bool:
    """Say whether ``link`` has made all of the new data.

    pg_upgrade writes the script when it has, and then starts the new server once more.
    """
    script = 'test -e "$0/done" || test -e "$0/delete_old_cluster.sh"'
    return (await machine.run(["sh", "-c", script, work_folder(new)], check=False)).status == 0


async def take_back(machine: Runner, old: InstancePaths, new: InstancePaths) -> None:
    """Take away what a check or a failed ``link`` has left, but for its reports, which are in the work folder then.

    Never after the new server's first start.
    """
    await stop_work(machine, new)
    stop = [f"{new.programs}/pg_ctl", "stop", "-D", new.data, "-m", "immediate", "-w", "-s"]
    await machine.run(stop, user="postgres", check=False)
    argv = ["sh", "-c", TAKE_BACK, "sh", old.data, new.data, work_folder(new), REPORTS]
    await run_long(machine, argv, user="postgres", what="the rollback to the old data directory")
    await storage.remove(machine, *new.storage)


def _in_work_folder(old: InstancePaths, new: InstancePaths, *words: str) -> list[str]:
    return ["sh", "-c", 'cd "$0" && exec "$@"', work_folder(new), *command(old, new, *words)]


async def _explain_failure(machine: Runner, old: InstancePaths, new: InstancePaths, run: Awaitable[object]) -> None:
    folder = work_folder(new)
    try:
        await run
    except CommandFailed as error:
        why = reason(error.output)
        if log := LOG.search(error.output):
            # What a server or pg_restore said, it doesn't say itself.
            said = await machine.run(["tail", "--lines=200", log[1]], user="postgres", check=False)
            why = failure(said.stdout) or why
        what = f"pg_upgrade refuses {old.instance}: {why.replace(new.data, folder)}"
        hint = f"correct the problem; pg_upgrade's reports are in {folder}/{REPORTS}"
        raise DeploymentError(what, where=machine.name, hint=hint, code="pg-upgrade-refused") from error


def failure(text: str) -> str:
    """Return the first error in the log of a program that it started, or the log's last line. Pure."""
    lines = text.splitlines()
    told = [line for line in lines if ERROR.search(line)] or lines[-1:]
    return " ".join(told[:1])[:500]


def reason(text: str) -> str:
    """Return in one line why it gave up: what it says behind the step that was fatal, or in the end. Pure."""
    lines = [line.strip() for line in text.splitlines() if line.strip() and line.strip() != "Failure, exiting"]
    fatal = next((at for at, line in enumerate(lines) if line.endswith(("fatal", "checks failed:"))), None)
    told = lines[-2:] if fatal is None else lines[fatal + 1 :] or lines[fatal : fatal + 1]
    return " ".join(told)[:500] or "it says nothing"
