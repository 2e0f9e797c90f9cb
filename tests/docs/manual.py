"""The manual page of the program, made from its help: ``man tuchanka``.

Source: man-pages(7) for the order of the sections, man(7) for the macros.
"""

import re
from collections.abc import Iterator
from typing import Any

from typer.core import TyperArgument, TyperGroup, TyperOption
from typer.main import get_command

from tuchanka.ui.cli.main import program

BOLD = re.compile(r"\[bold\](.*?)\[/\]")
FILES = {
    "/var/lib/tuchanka": "A folder for each lab: its topology, secrets, and what its machines need.",
    "/var/cache/tuchanka": "Images that machines are made from. They can be removed.",
    "tuchanka-reports": "Where measurements leave their reports, below the current folder.",
}


def manual() -> str:
    """Return the page, in the language of man(7)."""
    return "".join(f"{line}\n" for line in _lines(get_command(program())))


def _lines(program: Any) -> Iterator[str]:
    yield ".\\\" Made from the program's help by a test."
    yield '.TH TUCHANKA 1 "" tuchanka'
    yield ".SH NAME"
    yield "tuchanka \\- deploys, breaks, measures and repairs fault-tolerant PostgreSQL clusters"
    yield ".SH SYNOPSIS"
    yield r".B tuchanka \fR[\fIoptions\fR] \fIcommand\fR [\fIarguments\fR]"
    yield ".SH DESCRIPTION"
    yield _text(program.help)
    yield ".SH OPTIONS"
    yield from _parameters(program)
    anywhere, _, statuses = program.epilog.partition(" Exit status: ")
    yield from (".PP", _text(anywhere))
    yield ".SH COMMANDS"
    yield from _commands(program, "")
    yield ".SH EXIT STATUS"
    yield _text(statuses)
    yield ".SH FILES"
    for path, what in FILES.items():
        yield from (".TP", f".I {_text(path)}", what)


def _commands(group: TyperGroup, before: str) -> Iterator[str]:
    for name, command in group.commands.items():
        whole = f"{before}{name}"
        if isinstance(command, TyperGroup):
            yield from _commands(command, f"{whole} ")
            continue
        arguments = [one for one in command.params if isinstance(one, TyperArgument)]
        words = " ".join(f"[{one.name}]" if not one.required else str(one.name) for one in arguments)
        yield f".SS {_text(whole)} {_text(words)}".rstrip()
        yield _text(command.help)
        yield from _parameters(command)


def _parameters(command: Any) -> Iterator[str]:
    for one in command.params:
        names = ", ".join(one.opts) if isinstance(one, TyperOption) else one.name
        if one.help and names != "--help":
            default = f" Default: {one.show_default}." if isinstance(one.show_default, str) else ""
            yield from (".TP", f".B {_text(names)}", _text(f"{one.help}{default}"))


def _text(text: str | None) -> str:
    """Return a text with its markup and every character as man(7) wants them."""
    plain = (text or "").replace("\\", r"\e").replace("-", r"\-")
    bold = BOLD.sub(r"\\fB\1\\fR", re.sub(r"\s*\n\n\s*", "\n.PP\n", plain))
    return re.sub(r"^([.'])(?!PP$)", r"\\&\1", bold, flags=re.MULTILINE)
