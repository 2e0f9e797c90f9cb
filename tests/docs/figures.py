"""What was measured, for the pages of the manual, from benchmarks/results.jsonl."""

import re
from collections.abc import Iterable, Mapping

from benchmarks.results import Result, read

RESULTS = read()
RANGE = r"(?: \([\d.]+ to [\d.]+\))?"
TWO_FIGURES = re.compile(rf"([\d.]+ s{RANGE}), (?:redundant after (\d+ s{RANGE})|(synchronous throughout|alone))")


def measured(name: str) -> str:
    """Return a table as it was written down, and below it what gave its figures."""
    rows = [one for one in RESULTS if one.table == name]
    if not rows:
        return "Not measured."
    figures = [split_cells(row.figures) for row in rows]
    head = list(dict.fromkeys(column for cells in figures for column in cells))
    lines = [_line("", *head), _line("---", *["---:"] * len(head))]
    for row, cells in zip(rows, figures, strict=True):
        lines.append(_line(row.row, *(cells.get(column, "") for column in head)))
    by_command = {one.command: [each for each in rows if each.command == one.command] for one in rows}
    return "\n".join([*lines, "", f"Measured by {', '.join(map(_source, by_command.values()))}."])


def outages(name: str) -> str:
    """Return a narrow table with only the write outages of a measured table, and below it what gave its figures."""
    rows = [row for row in RESULTS if row.table == name]
    lines = [_line("writes stop for", *rows[0].figures), _line("---", *["---:"] * len(rows[0].figures))]
    for row in rows:
        cells = (text.partition(",")[0].replace(" to ", "\N{EN DASH}") for text in row.figures.values())
        lines.append(_line(row.row, *cells))
    return "\n".join([*lines, "", f"Measured by {_source(rows)}."])


def split_cells(figures: Mapping[str, str]) -> dict[str, str]:
    """Give the write outage and the time until commits are synchronous a column each."""
    cells = {}
    for column, text in figures.items():
        if both := TWO_FIGURES.fullmatch(text):
            cells[f"{column}: writes stop for"] = both[1]
            cells[f"{column}: synchronous again after"] = both[2] or both[3]
        else:
            cells[column] = text
    return cells


def _source(rows: Iterable[Result]) -> str:
    """Say by which command rows were measured, with which versions, on which hosts, and from when to when."""
    every = list(rows)
    hosts, dates = sorted({one.host for one in every}), sorted({one.date for one in every})
    when = dates[0] if len(dates) == 1 else f"{dates[0]} to {dates[-1]}"
    versions = " and ".join(sorted({row.version for row in every}))
    return f"`{every[0].command}` (tuchanka {versions}; {' or '.join(hosts)}; {when})"


def _line(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"
