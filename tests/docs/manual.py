"""Makes ``man tuchanka`` from the program's help, ``reference.toml``, and the nodes' states and events.

Source: man-pages(7) for the order of the sections, man(7) for the macros.
"""

import re
import tomllib
from collections.abc import Iterator, Mapping
from importlib import resources
from typing import Any

from typer.core import TyperArgument, TyperGroup, TyperOption
from typer.main import get_command

from tuchanka.node.events.log import KINDS
from tuchanka.node.rejoin.decision import State
from tuchanka.ui.cli.main import WORDS, program

REFERENCE = tomllib.loads(resources.files("tuchanka.ui.cli").joinpath("reference.toml").read_text(encoding="utf-8"))
BOLD = re.compile(r"(?:\[bold\]|`)(.*?)(?:\[/\]|`)", re.DOTALL)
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
    yield from (".nh", ".ad l")  # a code that is hyphenated at the end of a line can't be searched for
    yield ".SH NAME"
    yield "tuchanka \\- deploys, breaks, measures and repairs fault-tolerant PostgreSQL clusters"
    yield ".SH SYNOPSIS"
    yield r".B tuchanka \fR[\fIoptions\fR] \fIcommand\fR [\fIarguments\fR]"
    yield ".SH DESCRIPTION"
    yield _text(program.help)
    yield ".SH OPTIONS"
    yield from _parameters(program)
    yield ".SH COMMANDS"
    yield from _commands(program, "")
    aliases = {" ".join(alias): f"The same as `{' '.join(command)}`." for alias, command in WORDS.items()}
    states = {state.label: describe_state(state) for state in State}
    events = {kind: f"({role}) {meaning}" for kind, (role, meaning) in KINDS.items()}
    generated = {"Node states": states, "Events": events}
    for title, section in {"Aliases": aliases, **REFERENCE}.items():
        yield f".SH {title.upper()}"
        yield from _format_section(section | generated.get(title, {}))
    yield ".SH FILES"
    for path, what in FILES.items():
        yield from (".TP", f".I {_text(path)}", what)


def list_codes(section: str) -> list[str]:
    """Return the terms in the subsections of a section of ``reference.toml``."""
    subsections = (value for value in REFERENCE[section].values() if isinstance(value, dict))
    return [code for subsection in subsections for code in subsection if code != "_"]


def describe_state(state: State) -> str:
    meaning = state.value
    remedy = meaning.advice.hint.format(node="NODE", cluster="CLUSTER").replace("'", "`")
    if state is State.REFUSED:
        remedy = "follow the advice in `tuchanka status`, which depends on the reason"
    assert remedy or not meaning.alarms, state
    sentences = [f"{meaning.description[0].upper()}{meaning.description[1:]}.", f"Owner: {meaning.owner}."]
    sentences += ["Raises the alarm `NeedsAdministrator`."] * meaning.alarms + [f"Remedy: {remedy}."] * bool(remedy)
    return " ".join(sentences)


def _format_section(section: Mapping[str, Any]) -> Iterator[str]:
    for key, value in section.items():
        if isinstance(value, dict):
            yield f".SS {key}"
            yield from _format_section(value)
        elif key == "_":
            for paragraph in value.strip().split("\n\n"):
                is_example = paragraph.startswith("    ")
                yield from (".PP", ".EX", _text(paragraph), ".EE") if is_example else (".PP", _text(paragraph))
        else:
            yield from (".TP", f".B {_text(key)}", _text(value))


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
    plain = (text or "").replace("\\", r"\e").replace("-", r"\-").replace("…", "...")
    bold = BOLD.sub(r"\\fB\1\\fR", re.sub(r"\s*\n\n\s*", "\n.PP\n", plain))
    return re.sub(r"^([.'])(?!PP$)", r"\\&\1", bold, flags=re.MULTILINE)
