"""Starts and stops a server outside the cluster: pg_ctl(1)."""

from collections.abc import Sequence

from tuchanka.errors import CommandFailed
from tuchanka.instance_paths import InstancePaths
from tuchanka.machines.base import Runner

SERVER_S = 60.0
# Where Debian's own programs have it, too, and logrotate finds it. The server writes there until it has read where it
# is to log. Arguments: that file, and the command that starts the server; what was added there is why it failed.
START = """\
from=$(stat -c %s "$1" 2>/dev/null || echo 0); log=$1; shift
"$@" && exit
status=$?; tail -c "+$((from + 1))" "$log" >&2; exit $status
"""


def runs(data: str) -> str:
    """Return the shell command whose status says whether a server has the data directory.

    After a crash postmaster.pid may name a process of somebody else's, such as the server of another instance.
    The kernel names a working directory without the links that lead to it.
    """
    return f"pwdx $(pgrep -x postgres) 2>/dev/null | cut -d ' ' -f 2- | grep -qxF \"$(readlink -m {data})\""


async def start(machine: Runner, paths: InstancePaths, *, settings: str = "", timeout: float = SERVER_S) -> None:
    """Start the server and wait until it takes connections; ``settings`` are further options such as ``-c a=b``.

    Raises:
        CommandFailed, DeadlineExceeded: it didn't within ``timeout`` seconds.
    """
    await _run(machine, paths, _start(paths, settings, timeout), "postgres", timeout)


async def start_to_stay(
    machine: Runner,
    paths: InstancePaths,
    *,
    settings: str = "",
    timeout: float = SERVER_S,
    properties: Sequence[str] = ("Before=pacemaker.service",),
    name: str = "",
) -> None:
    """Start the server like ``start``, as a unit of systemd's own: what a command leaves running is ended after it.

    When the node shuts down it is stopped after Pacemaker, which may have taken it over, unless its ``properties``
    say something else.
    """
    unit = ["systemd-run", "--quiet", "--collect", "--uid=postgres", "--gid=postgres", "--property=Type=forking"]
    unit += [f"--property=TimeoutStartSec={timeout:.0f}", "--property=KillSignal=SIGINT"]
    unit += [*(f"--property={one}" for one in properties), *([f"--unit={name}"] if name else []), "--"]
    await _run(machine, paths, [*unit, *_start(paths, settings, timeout)], None, timeout)


def _start(paths: InstancePaths, settings: str, timeout: float) -> list[str]:
    command = [f"{paths.programs}/pg_ctl", "start", "-D", paths.config, "-w", "-s", "-l", paths.log]
    return [*command, "-t", f"{timeout:.0f}", "-o", f"{settings} -c logging_collector=off".strip()]


async def _run(machine: Runner, paths: InstancePaths, command: list[str], user: str | None, timeout: float) -> None:
    """Run a command that starts the server; if it fails, the error is the server's own."""
    done = await machine.run(
        ["sh", "-c", START, "start", paths.log, *command], user=user, timeout=timeout, check=False
    )
    if done.status:
        raise CommandFailed(machine.name, "pg_ctl start", done.status, done.stderr or done.stdout)


async def stop(machine: Runner, paths: InstancePaths, *, timeout: float = SERVER_S, check: bool = True) -> None:
    """Stop the server with a checkpoint, and wait for its end.

    Without ``check`` it may have ended in a crash. A postmaster.pid that it left is deleted: pg_ctl would stop who
    has that number now, and no server would start.

    Raises:
        CommandFailed, DeadlineExceeded: it didn't within ``timeout`` seconds, or none ran and ``check`` is true.
    """
    command = [f"{paths.programs}/pg_ctl", "stop", "-D", paths.data, "-m", "fast", "-w", "-s"]
    command += ["-t", f"{timeout:.0f}"]
    if not check:
        command = [
            "sh",
            "-c",
            f'{runs(paths.data)} || rm -f {paths.data}/postmaster.pid; exec "$@"',
            "stop",
            *command,
        ]
    await machine.run(command, user="postgres", timeout=timeout, check=check)


async def port(machine: Runner, paths: InstancePaths) -> int | None:
    """Return the port of the server that has the data directory, if one runs."""
    command = f"{runs(paths.data)} && sed -n 4p {paths.data}/postmaster.pid"
    done = await machine.run(["sh", "-c", command], check=False)
    return int(done.stdout) if done.status == 0 and done.stdout.strip() else None
