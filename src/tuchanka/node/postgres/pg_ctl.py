"""Starts and stops a server outside the cluster: pg_ctl(1)."""

from collections.abc import Sequence
from pathlib import Path

from tuchanka.base.errors import CommandFailed
from tuchanka.base.instance_paths import RUN_SERVER, InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import UNLIMITED_S, paced
from tuchanka.node.postgres.complaints import complaints
from tuchanka.node.postgres.long_work import PROGRAM, SERVER_STILL_S, wait_for_servers
from tuchanka.node.postgres.psql import AS_POSTGRES

AS_OWNER = f'as_owner() {{ if [ "$(id -u)" = 0 ]; then {AS_POSTGRES} "$@"; else "$@"; fi; }}'
"""A shell function for reading the server's files: root would follow a link of postgres to any file."""
AS_SERVER = (
    f'[ ! -x {RUN_SERVER} ] || exec {RUN_SERVER} postgres "$@"; '
    f'HOME=~postgres; export HOME USER=postgres LOGNAME=postgres; exec {AS_POSTGRES} "$@"'
)
"""The script by which root starts a server that will serve clients: as the resource agent does, if installed."""
RESTART = f"{AS_OWNER}\n" + Path(__file__).with_name("restart_server.sh").read_text(encoding="utf-8")
TITLES = " -c update_process_title=on"  # which start_standby.sh reads
START_STANDBY = Path(__file__).with_name("start_standby.sh").read_text(encoding="utf-8")
WAIT = ("-w", "-s", "-t", f"{UNLIMITED_S:.0f}")
"""Recovery and the shutdown checkpoint grow with the data, so pg_ctl waits for as long as they make progress."""
# Where Debian's own programs have it, too, and logrotate finds it. The server writes there until it has read where it
# is to log. Arguments: that file, and the command that starts the server; what was added there is why it failed.
START = f"""\
{AS_OWNER}
from=$(as_owner stat -c %s "$1" 2>/dev/null || echo 0); log=$1; shift
"$@" && exit
status=$?; as_owner tail -c "+$((from + 1))" "$log" >&2; exit $status
"""


def runs(data: str) -> str:
    """Return the shell command whose status says whether a server has the data directory.

    After a crash postmaster.pid may name an unrelated process, such as the server of another instance.
    The kernel names a working directory without the links that lead to it.
    """
    return f"pwdx $(pgrep -x postgres) 2>/dev/null | cut -d ' ' -f 2- | grep -qxF \"$(readlink -m {data})\""


async def start(machine: Runner, paths: InstancePaths, *, settings: str = "") -> None:
    """Start the server and wait until it takes connections; ``settings`` are further options such as ``-c a=b``.

    Raises:
        CommandFailed, DeadlineExceeded: the server did not start, or its recovery makes no progress.
    """
    await _run(machine, paths, start_command(paths, settings), "postgres")


async def start_lone_standby(machine: Runner, paths: InstancePaths, *, settings: str) -> None:
    """Start a standby that has no primary like ``start``, but wait only until its crash recovery has ended."""
    await _run(machine, paths, _await_recovery_only(paths, start_command(paths, settings + TITLES)), "postgres")


def _await_recovery_only(paths: InstancePaths, command: Sequence[str]) -> list[str]:
    return ["sh", "-c", START_STANDBY, "start", paths.programs, paths.data, *command]


async def start_to_stay(
    machine: Runner,
    paths: InstancePaths,
    *,
    settings: str = "",
    properties: Sequence[str] = ("Before=pacemaker.service",),
    name: str = "",
    waits: bool = True,
    is_lone_standby: bool = False,
) -> None:
    """Start the server like ``start``, as a unit of systemd's own: what a command leaves running is ended after it.

    When the node shuts down it is stopped after Pacemaker, which may have taken it over, unless its ``properties``
    say something else. Unless it ``waits``, the function returns before the server accepts connections.
    """
    unit = ["systemd-run", "--quiet", "--collect", "--property=Type=forking", "--property=OOMPolicy=continue"]
    unit += ["--property=TimeoutSec=infinity", "--property=KillSignal=SIGINT", "--property=TasksMax=infinity"]
    unit += [*(f"--property={one}" for one in properties), *([f"--unit={name}"] if name else []), "--"]
    command = start_command(paths, settings + TITLES * is_lone_standby, stays=True)
    if not waits:
        command.append("--no-wait")
    if is_lone_standby:
        command = _await_recovery_only(paths, command)
    await _run(machine, paths, [*unit, "sh", "-c", AS_SERVER, "start", *command], None)


def start_command(paths: InstancePaths, settings: str = "", *, stays: bool = False) -> list[str]:
    """Return the command by which postgres starts the server; only a server that ``stays`` writes log files."""
    command = [f"{paths.programs}/pg_ctl", "start", "-D", paths.config, *WAIT, "-l", paths.log]
    options = settings if stays else f"{settings} -c logging_collector=off".strip()
    return [*command, "-o", options] if options else command


async def _run(machine: Runner, paths: InstancePaths, command: list[str], user: str | None) -> None:
    """Run a command that starts the server; if it fails, the error is the server's own."""
    argv, what = ["sh", "-c", START, "start", paths.log, *command], f"the start of {paths.instance}"
    done = await wait_for_servers(machine, argv, [paths.data], what=what, user=user, check=False)
    if done.status:
        said = done.stderr or done.stdout
        reasons = (f"{complaint.level}:  {complaint}" for complaint in complaints(said))
        raise CommandFailed(machine.name, "pg_ctl start", done.status, said, reason=next(reasons, ""))


async def stop(machine: Runner, paths: InstancePaths, *, check: bool = True) -> None:
    """Stop the server with a checkpoint, and wait for its end.

    Without ``check`` it may have ended in a crash. A postmaster.pid that it left is deleted: pg_ctl would stop who
    has that number now, and no server would start.

    Raises:
        CommandFailed, DeadlineExceeded: the stop makes no progress, or no server ran and ``check`` is true.
    """
    command = [f"{paths.programs}/pg_ctl", "stop", "-D", paths.data, "-m", "fast", *WAIT]
    if not check:
        remove_stale = f'{runs(paths.data)} || rm -f {paths.data}/postmaster.pid; exec "$@"'
        command = ["sh", "-c", remove_stale, "stop", *command]
    what = f"the stop of {paths.instance}"
    await wait_for_servers(machine, command, [paths.data], what=what, user="postgres", check=check)


def restart_command(paths: InstancePaths, stop_s: float) -> list[str]:
    """Return root's command for a restart; the stop becomes immediate after ``stop_s`` seconds without progress."""
    pg_ctl = ["sh", "-c", AS_SERVER, "pg_ctl", f"{paths.programs}/pg_ctl", "--silent", "--wait"]
    pg_ctl += ["--pgdata", paths.config]
    limits = f"{paced(stop_s):.0f}", f"{paced(SERVER_STILL_S):.0f}"
    return ["sh", "-c", RESTART, "restart", PROGRAM, paths.data, paths.log, *limits, *pg_ctl]


async def port(machine: Runner, paths: InstancePaths) -> int | None:
    """Return the port of the server that has the data directory, if one runs."""
    command = f"{AS_OWNER}; {runs(paths.data)} && as_owner sed -n 4p {paths.data}/postmaster.pid"
    done = await machine.run(["sh", "-c", command], check=False)
    return int(done.stdout) if done.status == 0 and done.stdout.strip() else None
