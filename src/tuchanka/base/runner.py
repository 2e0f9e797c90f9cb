"""The interface that runs commands on a machine, from this host or on the machine itself."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

# Of a command that runs on a machine: nothing of this host's comes along.
ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "LANG": "C.UTF-8",
}


@dataclass(frozen=True, slots=True)
class Completed:
    """How a command ended, and what it wrote."""

    status: int
    stdout: str
    stderr: str


@runtime_checkable
class Runner(Protocol):
    """Runs commands as root, or as another user of the machine."""

    @property
    def name(self) -> str:
        """The machine's name."""

    async def run(
        self,
        argv: Sequence[str],
        *,
        stdin: bytes = b"",
        user: str | None = None,
        timeout: float = 60,
        check: bool = True,
    ) -> Completed:
        """Run a command to its end; it is killed with its caller.

        Raises:
            CommandFailed: it ended with a status other than 0, and ``check`` is true.
            DeadlineExceeded: it had not ended after ``timeout`` seconds; it has been killed.
            MachineError: the machine is off or can't be reached.
        """

    async def command(self, argv: Sequence[str]) -> list[str]:
        """Return the command of this host that runs ``argv`` on the machine, with its standard streams.

        It is to be started with ``ENVIRONMENT``.

        Raises:
            MachineError: the machine is off or can't be reached.
        """
