"""Scripts that a machine brings to their end even if the caller is killed, or its connection is cut."""

from collections.abc import Sequence

from tuchanka.base.errors import CommandFailed
from tuchanka.base.runner import Runner

# What the script leaves running outlives the unit, and has no limits, as under pacemaker.service.
AS_A_UNIT = """\
script=$(mktemp /run/tuchanka-restart.XXXXXX); trap 'rm -f "$script" "$script.out"' EXIT
{ echo 'exec > "$0.out" 2>&1'; cat; } > "$script"
systemd-run --quiet --collect --property=Type=oneshot --property=KillMode=process \\
    --property=TasksMax=infinity --property=OOMPolicy=continue \\
    flock --close /run/tuchanka-restart.lock sh -e "$script" "$@" || { cat "$script.out" >&2; exit 1; }
"""


async def run_to_its_end(machine: Runner, what: str, script: str, arguments: Sequence[str], seconds: float) -> None:
    """Run a shell script, after the one that an earlier call has left running.

    Raises:
        CommandFailed, DeadlineExceeded: it failed, or goes on still.
    """
    argv = ["sh", "-ec", AS_A_UNIT, what, *arguments]
    done = await machine.run(argv, stdin=script.encode(), timeout=seconds, check=False)
    if done.status:
        raise CommandFailed(machine.name, what, done.status, done.stderr)
