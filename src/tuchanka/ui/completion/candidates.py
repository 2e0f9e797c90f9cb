"""What can come next on a command line: commands, options, and names of the topology at hand."""

import json
import os
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from tuchanka.ui.default_file import find_default_file

HERE = Path(__file__).parent
COMMANDS = HERE / "commands.json"
"""Every command with its options and arguments, made from the program by tests/ui/completion/described.py."""
BUILT_IN = HERE.parents[1] / "topology" / "default.toml"
LABS = Path("/var/lib/tuchanka")

Candidates = Mapping[str, str]
"""Word → what it is, in a few words."""


def candidates(words: Sequence[str]) -> dict[str, str]:
    """Return what the last of the words can be, which may be empty or half written; nothing where it is a file."""
    program: dict[str, Any] = json.loads(COMMANDS.read_text(encoding="utf-8"))
    *before, begun = words
    command, asked, taken = program, "", 0
    for word in before:
        if asked:
            asked = ""
        elif word in command.get("options", ()):
            asked = command.get("values", {}).get(word, "")
        elif word in program["values"]:
            asked = program["values"][word]
        elif word in command.get("commands", ()):
            command, taken = command["commands"][word], 0
        elif not word.startswith("-"):
            taken += 1
    if asked:
        found = _values(asked, before)
    elif begun.startswith("-"):
        found = command.get("options", {}) | program["options"]
    elif "commands" in command:
        found = {name: one["help"] for name, one in command["commands"].items()}
    else:
        arguments = command.get("arguments", [])
        last = len(arguments) - 1
        many = last >= 0 and arguments[last].endswith("*")
        place = min(taken, last) if many else taken
        found = _values(arguments[place].rstrip("*"), before) if place <= last else {}
    return {name: words for name, words in found.items() if name.startswith(begun)}


def _values(kind: str, before: Sequence[str]) -> dict[str, str]:
    """Return the values of a kind: names in the topology, or the words that are named with ``|`` between them."""
    if "|" in kind:
        return dict.fromkeys(kind.strip("|").split("|"), "")
    if kind in {"file", "text"}:
        return {}
    return {name: what for kinds, name, what in _names(_topology(before)) if not kinds.isdisjoint(kind.split(" or "))}


def _topology(before: Sequence[str]) -> dict[str, Any]:
    """Return the topology that the command would be about, as it is written; nothing if it is not valid TOML."""
    named = {name: before[index + 1] for index, name in enumerate(before[:-1]) if name in {"--topology", "--lab"}}
    stored = Path(named.get("--lab", LABS / "tuchanka")) / "topology.toml"
    file = Path(named.get("--topology") or ("--lab" not in named and find_default_file()) or stored)
    try:
        return tomllib.loads((file if os.access(file, os.R_OK) else BUILT_IN).read_text(encoding="utf-8"))
    except OSError, ValueError:
        return {}


def _names(topology: Mapping[str, Any]) -> Iterator[tuple[set[str], str, str]]:
    """Yield kinds, name and a description of everything that has a name."""
    for name, site in topology.get("sites", {}).items():
        yield {"site", "target"}, name, site.get("description") or "site"
    if witness := topology.get("witness"):
        yield {"target", "machine"}, witness["name"], "witness"
    for name in topology.get("services", {}):
        yield {"target", "machine"}, name, "services"
    for name, cluster in topology.get("clusters", {}).items():
        yield {"cluster", "target"}, name, "cluster"
        for node in cluster.get("nodes", {}):
            yield {"node", "machine", "target"}, node, f"node of {name}"
        for instance in cluster.get("instances", {}):
            yield {"instance"}, instance, f"instance of {name}"


def as_lines(found: Candidates) -> str:
    """Return a line for each: the word, a tab, what it is."""
    return "".join(f"{name}\t{what}\n" for name, what in found.items())
