"""Lets a psql that runs on a node read and write the files of the user's computer.

The scripts are copied whole before psql starts, because psql would run the last statement of a stream that breaks
off. The copies keep their places relative to the working directory, so relative names and line numbers stay right.
"""

import getopt
import io
import os
import re
import tarfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tuchanka.api.running import run
from tuchanka.base.errors import InputError
from tuchanka.machines.base import Node
from tuchanka.ui.cli.interactive import run_interactively

LIMIT_BYTES = 100 * 2**20
"""The most that all scripts together, or one output file, may take of the node's disk."""
COPY_S = 600
SHORT_OPTIONS = "aAbc:d:eEf:F:h:HlL:no:p:P:qR:sStT:U:v:VwWxXz?01"
LONG_OPTIONS = (
    *("echo-all", "no-align", "command=", "dbname=", "echo-queries", "echo-errors", "echo-hidden", "file=", "csv"),
    *("field-separator=", "field-separator-zero", "host=", "html", "list", "log-file=", "no-readline", "output="),
    *("single-transaction", "port=", "pset=", "quiet", "record-separator=", "record-separator-zero", "single-step"),
    *("single-line", "tuples-only", "table-attr=", "username=", "set=", "variable=", "version", "no-password"),
    *("password", "expanded", "no-psqlrc"),
)
OUTPUT_MODES = {"-o": "wb", "--output": "wb", "-L": "ab", "--log-file": "ab"}
REFERENCE = re.compile(
    rb"^[ \t]*\\(?P<command>i|ir|include|include_relative|copy(?=\s).*?\s(?i:from))[ \t]+"
    rb"(?:'(?P<quoted>[^'\n]+)'|(?P<plain>[^\s\\;]+))",
    re.MULTILINE,
)
UNPACK = """\
directory=$(mktemp -d /var/tmp/tuchanka-psql.XXXXXXXX)
trap 'rm -rf "$directory"' EXIT
mkdir -p "$directory/in$1"; shift
tar -xm --no-same-owner -C "$directory/in" -f -
chgrp -R postgres "$directory"; chmod -R u=rwX,g=rX,o= "$directory"
for name; do install -m 600 -o postgres /dev/null "$directory/$name"; done
trap - EXIT; echo "$directory"
"""
r"""postgres can write only the output files: any other file, as of ``\o``, would be deleted unseen."""
LIMITED = ("sh", "-c", f'trap "" XFSZ; exec prlimit --fsize={LIMIT_BYTES} -- "$@"', "limited")
"""Runs a command whose writes fail with "File too large" beyond the limit."""


@dataclass(frozen=True, slots=True)
class Invocation:
    """psql's ``arguments`` on the node, and the absolute path → the content of each local file that they read.

    ``outputs`` maps the name of an output file on the node to the local file, and the mode in which to open it.
    """

    arguments: tuple[str, ...]
    inputs: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    outputs: Mapping[str, tuple[Path, str]] = field(default_factory=dict)


def read_invocation(arguments: Sequence[str]) -> Invocation:
    """Read the local files that psql's arguments name; raise ``InputError`` if they are unreadable or too large."""
    try:
        options, operands = getopt.gnu_getopt(list(arguments), SHORT_OPTIONS, LONG_OPTIONS)
    except getopt.GetoptError:  # psql reports the mistake, or prints its help
        return Invocation(tuple(arguments))
    inputs: dict[str, bytes] = {}
    outputs: dict[str, tuple[Path, str]] = {}
    words: list[str] = []
    for option, value in options:
        remote_value = value
        if option in {"-f", "--file"} and value != "-":
            _add_input(inputs, value, is_script=True)
            remote_value = re.sub(r"^-$", "./-", os.path.relpath(value))
        elif option in {"-c", "--command"}:
            _add_references(inputs, os.fsencode(value), Path())
        elif option in OUTPUT_MODES and not value.startswith(("|", "/dev/")):
            name = f"out{len(outputs)}"
            outputs[name] = (Path(value), OUTPUT_MODES[option])
            remote_value = "../" * len(Path.cwd().parts) + name
        has_value = f"{option[2:]}=" in LONG_OPTIONS if option.startswith("--") else f"{option[1]}:" in SHORT_OPTIONS
        words += [option, remote_value] if has_value else [option]
    return Invocation((*words, "--", *operands) if inputs or outputs else tuple(arguments), inputs, outputs)


def _add_input(inputs: dict[str, bytes], name: str, *, is_script: bool) -> None:
    """Add a local file to ``inputs``; for a script, also the files that it refers to."""
    path = os.path.abspath(name)  # noqa: PTH100 - psql, too, removes ".." without following links
    if path in inputs:
        return
    free_bytes = LIMIT_BYTES - sum(map(len, inputs.values()))
    try:
        with Path(path).open("rb") as file:
            inputs[path] = file.read(free_bytes + 1)
    except OSError as error:
        hint = r"pass a file on this computer, or read a file on the primary with -c '\i /PATH'"
        raise InputError(f"can't be read: {error.strerror}", where=name, hint=hint, code="file-unreadable") from error
    if len(inputs[path]) > free_bytes:
        what = f"can't be copied to the primary: psql's files may have {LIMIT_BYTES >> 20} MB in all"
        raise InputError(what, where=name, hint="pass the file on standard input, with <")
    if is_script:
        _add_references(inputs, inputs[path], Path(path).parent)


def _add_references(inputs: dict[str, bytes], script: bytes, script_directory: Path) -> None:
    r"""Add the local files that a script names by a relative path, in lines with ``\i``, ``\ir`` or ``\copy``."""
    for match in REFERENCE.finditer(script):
        name = Path(os.fsdecode(match["quoted"] or match["plain"]))
        path = script_directory / name if match["command"] in {b"ir", b"include_relative"} else name
        if not name.is_absolute() and path.is_file():  # psql reports a missing file if it reaches that line
            _add_input(inputs, str(path), is_script=not match["command"].startswith(b"copy"))


def run_among_files(node: Node, command: Sequence[str], invocation: Invocation) -> int:
    """Run psql's ``command`` on the node with the invocation's arguments and files; return its exit status."""
    with _lend_files(node, invocation) as beginning:
        return run_interactively(node, [*beginning, *command, *invocation.arguments])


@contextmanager
def _lend_files(node: Node, invocation: Invocation) -> Iterator[list[str]]:
    """Copy the inputs to the node, and yield the beginning of a command that runs among them.

    Afterwards the outputs are fetched, and the copies are deleted.
    """
    if not (invocation.inputs or invocation.outputs):
        yield ["env", "-C", "/"]
        return
    with ExitStack() as cleanup:
        outputs = {name: cleanup.enter_context(path.open(mode)) for name, (path, mode) in invocation.outputs.items()}
        unpack = ["sh", "-ec", UNPACK, "unpack", str(Path.cwd()), *outputs]
        directory = run(node.run(unpack, stdin=_pack(invocation.inputs), timeout=COPY_S)).stdout.strip()
        cleanup.callback(lambda: run(node.run(["rm", "-rf", "--", directory])))
        yield [*LIMITED, "env", "-C", f"{directory}/in{Path.cwd()}"]
        for name, file in outputs.items():
            file.write(run(node.get(f"{directory}/{name}")))


def _pack(files: Mapping[str, bytes]) -> bytes:
    """Return a tar archive of absolute path → content."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for path, content in files.items():
            entry = tarfile.TarInfo(path.lstrip("/"))
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    return archive.getvalue()
