"""Describes what scripts rely on: commands, options, the topology's schema, exit statuses and JSON keys.

After a release, record its interface:

    python tests/ui/cli/interface.py > tests/ui/cli/recorded/interface.txt
"""

import contextlib
import io
import json
import re
import shlex
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from typer.main import get_command

from tuchanka.topology.schema import schema as make_schema
from tuchanka.ui.cli import main as cli

RECORDED = Path(__file__).parent / "recorded"
ROOT = Path(__file__).parents[3]
PAGES = (ROOT / "README.md", ROOT / "src/tuchanka/ui/cli/reference.toml", *ROOT.glob("docs/**/*.md"))
# A key that a release has documented stays in the interface, also if the manual no longer names it.
MANUAL_WORDS = {
    word for file in (*PAGES, RECORDED / "interface.txt") for word in re.findall(r"\w+", file.read_text())
}
NAMES = r"(?<=\.clusters\.)[\w-]+|(?<=\.predicted\.)[\w-]+(?=\.)|(?<=\.stock\.)[\w-]+(?=\.)"
# None of these needs root, a machine or a network. {lab} and {out} don't exist.
CASES = (
    *("--version", "--help", "nosuch", "status --nosuch", "switchover", "topology --schema --nosuch"),
    *("--json topology", "--json check", "--json timing", "--json hosts", "check --format sarif"),
    *(
        "--json fault list",
        "--json uri krogan2",
        "--json diagram tuchanka2",
        "--json test tuchanka2 --dry-run --fault power-off",
    ),
    *("--json report {run} --out {out}", "--json explain --run {run}", "completion bash"),
    *("check --topology {lab}.toml", "uri nosuch", "up nosuch", "diagram", "test --fault nosuch", "topology --diff"),
    *("status", "plan", "plan --log", "apply", "switchover krogan2", "restore tuchanka2a", "rejoin tuchanka2a"),
    *("fault inject nosuch tuchanka2a", "fault inject power-off tuchanka2a", "measure --heal true", "snapshot a/b"),
)


def describe_commands(command: Any, name: str = "tuchanka") -> Iterator[str]:
    """Yield a line for each command, and for each fact about its arguments and options."""
    required = [parameter.name for parameter in command.params if parameter.required]
    arguments = [parameter for parameter in command.params if not parameter.opts[0].startswith("-")]
    for count in range(len(required), max(len(required), len(arguments)) + 1):  # an argument may become optional
        yield f"{name}: needs {count} parameters"
    for parameter in command.params:
        for word in [f"argument {arguments.index(parameter)}"] if parameter in arguments else parameter.opts:
            kind = "flag" if getattr(parameter, "is_flag", False) else f"{parameter.nargs} values"
            repeated = ", repeatable" * bool(getattr(parameter, "multiple", False))
            yield f"{name}: {word}: {kind}{repeated}, default {parameter.default}"
            annotation = parameter.type_descriptor.annotation
            for choice in getattr(annotation, "__args__", ()):
                if isinstance(choice, str):
                    yield f"{name}: {word}: accepts {choice}"
    for word, inner in getattr(command, "commands", {}).items():
        yield from describe_commands(inner, f"{name} {word}")


def describe_schema(schema: dict[str, Any], root: dict[str, Any], path: str = "") -> Iterator[str]:
    """Yield a line for each key of the topology, and for each of its types, choices, limits and defaults."""
    for rule, value in schema.items():
        if rule == "$ref":
            yield from describe_schema(root["definitions"][value.rpartition("/")[2]], root, path)
        elif rule in {"allOf", "anyOf", "oneOf"}:
            for option in value:
                yield from describe_schema(option, root, path)
        elif rule in {"properties", "patternProperties"}:
            for key, inner in value.items():
                yield from describe_schema(inner, root, f"{path}.{key}")
        elif rule in {"items", "additionalProperties"} and isinstance(value, dict):
            yield from describe_schema(value, root, f"{path}.*")
        elif rule in {"type", "enum"}:
            yield from (f"schema{path}: {rule} {each}" for each in (value if isinstance(value, list) else [value]))
        # A pattern may come to accept more, and the default of a table to have more keys.
        elif rule not in {"definitions", "description", "title", "pattern"} and not isinstance(value, dict):
            yield f"schema{path}: {rule} {json.dumps(value, sort_keys=True)}"


def list_keys(data: object, path: str = "") -> Iterator[str]:
    """Yield the path of every key in JSON data."""
    if isinstance(data, dict):
        for key, value in data.items():
            yield f"{path}.{key}"
            yield from list_keys(value, f"{path}.{key}")
    elif isinstance(data, list):
        for value in data:
            yield from list_keys(value, f"{path}[]")


def describe_outcome(case: str, status: int, output: str) -> Iterator[str]:
    """Yield a command's exit status, and the keys of its JSON output whose names are all in the manual."""
    yield f"{case}: exit status {status}"
    if output.startswith(("{", "[")):
        keys = (re.sub(NAMES, "*", key) for key in list_keys(json.loads(output)))
        yield from (f"{case}: {key}" for key in keys if {*re.findall(r"\w+", key)} <= MANUAL_WORDS)


def describe_interface() -> set[str]:
    schema = make_schema()
    lines = {*describe_commands(get_command(cli.program())), *describe_schema(schema, schema)}
    with tempfile.TemporaryDirectory() as folder:
        for case in CASES:
            words = [
                word.format(lab=f"{folder}/lab", out=f"{folder}/out", run=RECORDED) for word in shlex.split(case)
            ]
            with contextlib.redirect_stdout(io.StringIO()) as output, contextlib.redirect_stderr(io.StringIO()):
                status = cli.main(["--lab", f"{folder}/lab", *words])
            lines.update(describe_outcome(case, status, output.getvalue()))
    return lines


if __name__ == "__main__":
    sys.stdout.writelines(f"{line}\n" for line in sorted(describe_interface()))
