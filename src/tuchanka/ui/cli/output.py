"""Printing: tables for people, JSON for programs; and asking before something is destroyed."""

import json
import shutil
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import asdict, fields
from datetime import datetime
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.columns import Columns
from rich.console import Console, Group, RenderableType
from rich.measure import Measurement
from rich.padding import Padding
from rich.table import Column, Table
from rich.text import Text

from tuchanka.base.errors import InputError
from tuchanka.base.findings import Finding
from tuchanka.ui.cli.options import settings, worded
lazy from tuchanka.measure.events.history import FILE

READABLE = 20
"""Characters of a line that still reads well; text that has fewer beside other columns is shown below them."""
INDENT = 4
JSON_KEYS = {"code": "kind", "hint": "todo"}
"""The name of a field in an observed state → its key in the JSON output."""


def fitted(what: RenderableType, console: Console) -> RenderableType:
    """Fit tables to the console: set column widths that break no word, or else lay them out row by row."""
    if isinstance(what, Group):
        return Group(*(fitted(part, console) for part in what.renderables))
    if not isinstance(what, Table) or not what.columns:
        return what
    room = console.width - _frame(what)
    spans = [_span(what, column, console) for column in what.columns]
    if sum(span.maximum for span in spans) <= room:
        return what
    widths = [max(span.minimum, min(span.maximum, READABLE)) for span in spans]
    left = room - sum(widths)
    if left < 0:
        top, right, bottom, before = what.padding
        if left + before * len(widths) < 0 or any(column.justify == "right" for column in what.columns):
            return Group(*_by_rows(what, console))
        what.padding = (top, right, bottom, 0)  # row by row, only figures would keep their headings
        return fitted(what, console)
    while left > 0 and (growing := [i for i, span in enumerate(spans) if widths[i] < span.maximum]):
        for index in growing[:left]:
            widths[index] += 1
            left -= 1
    for column, width in zip(what.columns, widths, strict=True):
        column.width = width
    return what


def _frame(table: Table) -> int:
    """Return the width that a table's borders and padding take."""
    _, right, _, left = table.padding
    lines = len(table.columns) + 1 if table.box else 0
    return lines + (left + right) * len(table.columns) - (0 if table.pad_edge else left + right)


def _span(table: Table, column: Column, console: Console) -> Measurement:
    """Return the lengths of a column's longest word and of its longest line."""
    cells = [*([column.header] if table.show_header else []), *column.cells]
    widths = [Measurement.get(console, console.options.update(width=1000), cell) for cell in cells]
    longest = max(width.minimum for width in widths)
    # Where a word may go on in the next line, it takes no more room than a text.
    return Measurement(
        min(longest, READABLE) if column.overflow == "fold" else longest, max(width.maximum for width in widths)
    )


def _by_rows(table: Table, console: Console) -> Iterator[RenderableType]:
    """Lay out a table that is too wide, row by row: short texts in a line, then labelled figures, then long texts."""
    if table.title:
        yield Text(str(table.title), "italic")
    names = [_heading(_cell_text(column.header, console)) for column in table.columns]
    rows = [
        [_cell_text(cell, console) for cell in row] for row in zip(*(one.cells for one in table.columns), strict=True)
    ]
    figures = [i for i, column in enumerate(table.columns) if column.justify == "right"]
    words = [i for i in range(len(names)) if i not in figures]
    long = [i for i in words[1:] if max(row[i].cell_len for row in rows) > 2 * READABLE]
    name = max((names[i].cell_len for i in figures), default=0)
    value = max((row[i].cell_len for row in rows for i in figures), default=0)
    for row in rows:
        row[words[0]].stylize("bold")
        yield Text("  ").join(Text(", ").join(row[i].split("\n")) for i in words if i not in long and row[i].plain)
        if figures:
            pairs = [_pair(names[i], row[i], name, value) for i in figures]
            yield Padding(Columns(pairs, padding=(0, 3), column_first=True), (0, 0, 0, INDENT))
        for i in long:
            yield Padding(row[i], (0, 0, 0, INDENT))


def _pair(name: Text, value: Text, longest_name: int, longest: int) -> Text:
    """Join a column's name and a figure, padded so that figures align; the integers are the longest widths."""
    return Text.assemble(
        (name.plain, "dim"), " " * (longest_name - name.cell_len + longest - value.cell_len + 1), value
    )


def _cell_text(cell: RenderableType, console: Console) -> Text:
    return cell if isinstance(cell, Text) else console.render_str(str(cell))


def _heading(text: Text) -> Text:
    """Join a column heading with manual line breaks into one line."""
    return Text(text.plain.replace("-\n", "").replace("\n", " "))


# Where no terminal sets a width, a table must not be cut.
PIPE_COLUMNS = 160


class _Console(Console):
    def on_broken_pipe(self) -> None:
        raise  # noqa: PLE0704 - it is called while that error is handled; main says what becomes of it


def show(what: RenderableType, *, wraps: bool = False) -> None:
    """Print something for people. Tables are fitted; a line stays one line, unless it ``wraps`` at a terminal."""
    console = _Console(highlight=False)
    if not console.is_terminal:
        console.width = PIPE_COLUMNS
    console.print(
        fitted(what, console), soft_wrap=isinstance(what, str | Text) and not (wraps and console.is_terminal)
    )


def show_advice(context: typer.Context, line: str) -> None:
    """Print a line that suggests commands, with the options that those need for this deployment."""
    show(Text(worded(settings(context), line)))


def show_json(value: Any) -> None:
    """Print a value as indented JSON on standard output."""
    _Console(highlight=False, soft_wrap=True, markup=False).print(json.dumps(value, indent=1, default=str))


def show_result(context: typer.Context, data: Any, *lines: RenderableType) -> None:
    """Print a command's result: ``data`` with ``--json``, and otherwise the ``lines``."""
    if settings(context).json:
        show_json(data)
    else:
        for line in lines:
            show(line)


def dump_state(state: Any) -> dict[str, Any]:
    """Return a dataclass as the data of ``--json``. Of a finding inside it, only the words and the code are shown."""

    def convert(members: list[tuple[str, Any]]) -> dict[str, Any]:
        data = {JSON_KEYS.get(name, name): value for name, value in members}
        is_finding = [name for name, _ in members] == [field.name for field in fields(Finding)]
        return {key: data[key] for key in ("kind", "says", "todo", "remedy")} if is_finding else data

    return asdict(state, dict_factory=convert)


def write_files(folder: Path, files: Mapping[str, str]) -> None:
    """Write path → text below ``folder``, scripts executable; on failure, undo a new folder and raise."""
    existed = folder.is_dir()
    new = not folder.exists() or (existed and not any(folder.iterdir()))
    file = folder
    try:
        for path, text in files.items():
            file = folder / path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text, encoding="utf-8")
            file.chmod(0o755 if text.startswith("#!") else 0o644)
    except OSError as error:
        if new:
            shutil.rmtree(folder, ignore_errors=True)
        if existed:
            folder.mkdir(exist_ok=True)
        hint = "free disk space, or choose another directory"
        what = f"can't be written: {error.strerror}"
        raise InputError(what, where=str(error.filename or file), hint=hint, code="file-unwritable") from error


def new_folder(out: Path | None, what: str) -> Path:
    """Return ``out``, or a dated path for the report of command ``what``; raise unless it is absent or empty."""
    folder = (out or Path("tuchanka-reports") / f"{datetime.now():%Y%m%d-%H%M%S}-{what}").absolute()  # noqa: DTZ005 - local
    if folder.exists() and (not folder.is_dir() or any(folder.iterdir())):
        resumes = what in {"test", "patience"} and (folder / FILE).exists()
        hint = "pass a new directory as --out" + (", or continue the run with --resume" if resumes else "")
        raise InputError("is not an empty directory", where=str(folder), hint=hint, code="directory-not-empty")
    above = next(path for path in folder.parents if path.exists())
    if not above.is_dir():
        hint = "pass a new directory as --out"
        raise InputError("is not a directory", where=str(above), hint=hint, code="not-a-directory")
    return folder


# Asking before something is destroyed.


Agreed = Annotated[
    list[str] | None,
    typer.Option(
        "--yes",
        metavar="CLUSTER",
        help="Don't ask for confirmation for this cluster; may be repeated.",
        show_default=False,
    ),
]


def confirm(clusters: Sequence[str], agreed: Collection[str], verb: str) -> bool:
    """Require each cluster's name, in ``agreed`` (``--yes``) or typed at a prompt, or raise ``InputError``.

    Return whether the user was prompted. ``verb`` is the action that the prompt names.
    """
    missing = [name for name in clusters if name not in agreed]
    if missing and not sys.stdin.isatty():
        options = " ".join(f"--yes {name}" for name in clusters)
        hint = f"pass {options} to proceed"
        raise InputError(f"this would {verb} {' and '.join(missing)}", hint=hint, code="not-confirmed")
    for name in missing:
        if typer.prompt(f"Type {name} to {verb} it", default="", show_default=False, err=True).strip() != name:
            raise InputError(f"the typed name is not {name!r}", hint="nothing was changed", code="not-confirmed")
    return bool(missing)


def sure(what: str, *, yes: bool) -> None:
    """Confirm the action ``what`` unless ``yes``; exit if declined, and raise ``InputError`` without a terminal."""
    if yes:
        return
    if not sys.stdin.isatty():
        raise InputError(f"this would {what}", hint="pass --yes to proceed", code="not-confirmed")
    if not typer.confirm(f"This will {what}. Continue?", err=True):
        raise typer.Exit(3)
