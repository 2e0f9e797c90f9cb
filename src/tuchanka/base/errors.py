"""The exception classes. The exit status is 1 for a failed check, 2 for usage or bad input, and otherwise 3.

An error is one line that says *what* is wrong, *where* (file and key, node, command) and *what to do*.
Its *code* names the cause for programs, and defaults to the class's code; ui/cli/reference.toml explains each code.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from itertools import dropwhile
from typing import ClassVar, Literal

PLAIN_WORD = re.compile(r"[\w/][\w./@:-]*")
MOST_WORDS = 3
SAYS_WHY = re.compile(r"\b(error|fatal|panic):", re.IGNORECASE)


def in_words(argv: Sequence[str]) -> str:
    """Return a short name for a command line, such as ``pg_ctl start`` or ``systemctl stop pacemaker``.

    Options and their values are omitted: a partial connection string would only confuse. A shell's script goes by
    the name that it was given (``sh -c SCRIPT NAME``, ``sh -s NAME``).
    """
    words = list(dropwhile(lambda word: word == "env" or "=" in word, argv)) or list(argv)
    program = words[0].rpartition("/")[2]
    if words[1:2] in (["-c"], ["-s"]):
        arguments = [name for name in words[3 if words[1] == "-c" else 2 :][:1] if name != program]
    else:
        options = [word.startswith("-") and "=" not in word for word in words]
        arguments = [word for value, word in zip(options, words[1:], strict=False) if not value]
    return " ".join([program, *[word for word in arguments if PLAIN_WORD.fullmatch(word)][:MOST_WORDS]])


class TuchankaError(Exception):
    """What went wrong, where, and what to do about it; ``exit_status`` as in the command-line contract."""

    code = "failed"
    exit_status: ClassVar[int] = 3

    def __init__(self, what: str, *, where: str = "", hint: str = "", code: str = "") -> None:
        super().__init__(what)
        self.code = code or self.code
        self.what = what
        self.where = where
        self.hint = hint

    def __str__(self) -> str:
        text = f"{self.where}: {self.what}" if self.where else self.what
        text = f"{text}; {self.hint}" if self.hint else text
        return " ".join(text.split())


class InputError(TuchankaError):
    """Usage or bad input."""

    code = "invalid-input"
    exit_status = 2


class TopologyError(InputError):
    """The topology file can't be read or contradicts itself."""

    code = "invalid-topology"


class NotConfirmed(InputError):
    """An action needs a confirmation that the caller has not given."""

    code = "not-confirmed"


class UnknownName(InputError):
    """A name that isn't in the topology or the deployment.

    Where there are too many to be listed in an error, ``listed_by`` is the command that shows them.
    """

    code = "unknown-name"

    def __init__(self, kind: str, name: str, known: list[str], *, listed_by: str = "") -> None:
        if listed_by:
            near = " or ".join(get_close_matches(name, known))
            hint = (f"did you mean {near}? " if near else "") + f"run '{listed_by}' for the full list"
        else:
            hint = f"choose from: {', '.join(known) or 'none'}"
        super().__init__(f"there is no {kind} called {name!r}", hint=hint)


class NotHeld(TuchankaError):
    """The command ran, but its check failed: a trial failed, or a cluster is unhealthy."""

    code = "check-failed"
    exit_status = 1


class HostError(TuchankaError):
    """This host lacks root, a program, a kernel feature or disk space."""

    code = "host-error"


class ImageError(TuchankaError):
    """The base image can't be built, or the cached one is broken."""

    code = "image-error"


class DeploymentError(TuchankaError):
    """The deployment's state doesn't allow the operation."""

    code = "deployment-error"


class DeploymentBusy(DeploymentError):
    """Another command holds the deployment's lock."""

    code = "busy"


class MachineError(TuchankaError):
    """A machine can't be started, reached or stopped."""

    code = "machine-error"


class NoRoot(MachineError):
    """The SSH login succeeds, but sudo is refused."""

    code = "no-sudo"


class NoWay(MachineError):
    """A server doesn't forward connections through SSH."""

    code = "no-forwarding"


class CommandFailed(MachineError):
    """A command in a machine ended with a status other than 0; ``command`` is what ``in_words`` says of it."""

    code = "command-failed"

    def __init__(self, node: str, command: str, status: int, output: str, *, reason: str = "") -> None:
        """Describe a failed command by ``reason``, or else by the first error line or the last line of its output."""
        lines = [line.strip() for line in output.splitlines() if line.strip()]
        # Programs say "error" first and give up in other words; without such a line the last one says the most.
        error_line = next((line for line in lines if SAYS_WHY.search(line)), lines[-1] if lines else "no output")
        super().__init__(f"{command!r} ended with status {status}: {reason or error_line}", where=node)
        self.status = status
        self.output = output


class RestoreRefused(TuchankaError):
    """The restore could destroy data that nothing else has."""

    code = "restore-refused"


class NeedsAdministrator(RestoreRefused):
    """A node may not restore itself without an administrator."""

    code = "needs-administrator"


class SwitchoverRefused(TuchankaError):
    """A planned move would lose commits, or stop the service."""

    code = "switchover-refused"


class DeadlineExceeded(TuchankaError):
    """A wait reached its deadline."""

    code = "timeout"


@dataclass(frozen=True, slots=True)
class Problem:
    """One thing that is wrong with a configuration; for a running cluster, see ``findings.Finding``.

    ``where`` is a topology's dotted key, or a machine. A warning stops no deployment and no change.
    """

    where: str
    what: str
    hint: str
    severity: Literal["error", "warning"] = "error"

    def __str__(self) -> str:
        return f"{self.where}: {self.what}; {self.hint}"
