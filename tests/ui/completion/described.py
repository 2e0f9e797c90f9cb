"""The program's commands as data: for completion, and for its manual pages."""

import re
from pathlib import Path
from typing import Any, get_args

from typer.core import TyperArgument, TyperGroup, TyperOption
from typer.main import get_command

from tuchanka.cluster.deployment.folder import STAGES
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.ui.cli.main import program

NAMES = {
    "clusters": "cluster",
    "node": "node",
    "targets": "target",
    "instances": "instance",
    "what": "instance",
    "fault": "|".join(CATALOGUE),
}
"""What a parameter of this name takes, or of its singular."""
OF_COMMAND = {
    ("exec", "node"): "machine",
    ("ssh", "node"): "machine",
    ("logs", "name"): "instance or machine",
    ("fault inject", "name"): "|".join(CATALOGUE),
    ("rollback", "name"): "|".join(STAGES),
    ("switchover", "to"): "node",
    ("move plan", "to"): "instance",
    ("move start", "to"): "instance",
}
"""The same where it depends on the command."""
MARKUP = re.compile(r"\[/?[a-z]*\]")


def commands() -> dict[str, Any]:
    """Return the program with its commands, for ``completion``.

    Each has its ``help`` in short, ``options`` (name → help), ``values`` (option → the kind of its value, unless it
    is a switch), ``arguments`` (the kind of each; ``*`` at the last: any number of them) and ``commands`` of its own.
    What is empty is left out.
    """
    return _described(get_command(program()), "")


def _described(command: Any, name: str) -> dict[str, Any]:
    options = {
        word: one
        for one in command.params
        if isinstance(one, TyperOption)
        for word in one.opts
        if word.startswith("--")
    }
    arguments = [one for one in command.params if isinstance(one, TyperArgument)]
    below = command.commands if isinstance(command, TyperGroup) else {}
    described = {
        "help": _short(command.help),
        "options": {word: _short(one.help) for word, one in options.items()},
        "values": {word: _kind(name, one) for word, one in options.items() if not one.is_flag},
        "arguments": [_kind(name, one) + ("*" if one.nargs == -1 else "") for one in arguments],
        "commands": {word: _described(one, f"{name} {word}".strip()) for word, one in below.items()},
    }
    return {key: value for key, value in described.items() if value}


def _short(text: str | None) -> str:
    """Return the first sentence up to a colon outside parentheses, without markup and example."""
    return re.split(r"(?<!e\.g)[:.](?![^(]*\))(?:\s|$)", MARKUP.sub("", text or ""), maxsplit=1)[0]


def _kind(command: str, parameter: TyperArgument | TyperOption) -> str:
    """Return what a parameter takes: ``node``, ``cluster`` …, ``file``, ``text``, or words with ``|`` between."""
    name = parameter.name or ""
    if known := OF_COMMAND.get((command, name)) or NAMES.get(name) or NAMES.get(f"{name}s"):
        return known
    annotation = parameter.type_descriptor.annotation
    inner = get_args(annotation) or (annotation,)
    if Path in inner:
        return "file"
    return "|".join(inner) if all(isinstance(one, str) for one in inner) else "text"
