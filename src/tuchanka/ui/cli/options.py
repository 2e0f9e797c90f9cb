"""The program's own options, and texts that suggest commands. What imports nothing else starts at once."""

import re
import shlex
import shutil
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from tuchanka.api.call import Call, by_hand
from tuchanka.base.errors import InputError
lazy from tuchanka.base.times import parse_time

# In the installed package, or in the checkout.
PLACES = (Path(__file__).parents[2] / "docs", Path(__file__).parents[4] / "docs")
MANUAL = next((one for one in PLACES if one.is_dir()), Path("docs"))
UNITS = {"h": 3600, "m": 60, "s": 1, "": 1}

AcceptLoss = Annotated[bool, typer.Option("--yes", help="Don't ask before commits or logical slots are discarded.")]
Yes = Annotated[bool, typer.Option("--yes", help="Don't ask for confirmation.")]
Out = Annotated[
    Path | None, typer.Option(help="A new directory for the report.", show_default="named by date and time")
]
SshConfig = Annotated[
    Path | None,
    typer.Option(metavar="FILE", help="The SSH configuration, as for ssh -F.", show_default="~/.ssh/config"),
]


@dataclass
class Globals(Call):
    """The call of a command, with the options that precede the command's name.

    ``is_chosen``: no option has named the deployment, and there is a default topology file. ``is_implied`` tells
    whether the user's next command would take a topology file by itself.
    """

    json: bool = False
    is_chosen: bool = False
    is_implied: Callable[[Path], bool] = lambda _: False
    ends_process: bool = True


def called() -> str:
    """Return how the user can invoke this program in a shell: ``tuchanka`` if it is on PATH, otherwise its path."""
    program = Path(sys.argv[0])
    on_path = shutil.which("tuchanka")
    if program.name != "tuchanka" or not program.exists() or (on_path and program.samefile(on_path)):
        return "tuchanka"
    program = program.absolute()
    return shlex.quote(str(program.relative_to(Path.cwd()) if program.is_relative_to(Path.cwd()) else program))


def deployment_options(ours: Globals) -> str:
    """Return the options that the user's next command needs for the same deployment, each preceded by a space."""
    if ours.topology and not ours.lab and ours.is_implied(ours.topology):
        return ""
    return "".join(f" {shlex.quote(word)}" for word in list_deployment_words(ours))


def list_deployment_words(call: Call) -> list[str]:
    """Return the call's ``--lab`` and ``--topology`` with their values, as the words of a command line."""
    named = (("--lab", call.lab), ("--topology", call.topology))
    return [word for name, value in named if value is not None for word in (name, str(value))]


def worded(ours: Globals, text: str) -> str:
    """Adapt a message to this invocation, so that the commands which it suggests in single quotes can be pasted.

    They get the program's path and any ``--lab`` and ``--topology`` that they need; those that an adopted cluster
    lacks are rewritten. References to ``docs/`` get the manual's location.
    """

    def complete(found: re.Match[str]) -> str:
        command, separator, rest = found[1].partition(" -- ")
        options = "" if "--example" in command else deployment_options(ours)
        return found[0] if "--help" in command else f"'{called()} {command}{options}{separator}{rest}'"

    text = by_hand(text, managed=ours.managed) if ours.adopted else text
    text = re.sub(r"'tuchanka ([^']+)'", complete, text)
    return re.sub(r"\bdocs(/[\w/-]+\.md)", lambda page: f"{MANUAL}{page[1]}", text)


def settings(context: typer.Context) -> Globals:
    """Return the global options of this invocation, such as ``--lab``, ``--topology`` and ``--json``."""
    options: Globals = context.obj
    return options


def seconds_of(text: str) -> float:
    """Parse a positive duration such as ``90``, ``90s``, ``20m`` or ``1h30m`` into seconds.

    Raises:
        InputError: it isn't a time.
    """
    parts = re.findall(r"(\d+(?:\.\d+)?)([hms]?)", text)
    total = sum(float(number) * UNITS[unit] for number, unit in parts)
    if "".join(number + unit for number, unit in parts) != text or total <= 0:
        hint = "use a form such as 90s, 20m or 1h30m"
        raise InputError(f"{text!r} is not a time", where="--duration", hint=hint, code="invalid-time")
    return total


def moment_of(text: str, now: float) -> float:
    """Parse ``--since`` into a Unix time; a time without an offset is in this computer's time zone."""
    return max(0.0, parse_time(text, now).timestamp())
