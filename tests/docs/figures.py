"""What was measured, for the pages of the manual, from benchmarks/results.jsonl."""

from collections.abc import Iterable, Sequence

from benchmarks.results import Result, read

RESULTS = read()
# The columns of the table of faults.
CLUSTERS = (
    "two nodes",
    "four nodes",
    "a load adds",
    "two nodes with BMCs",
    "four nodes with BMCs",
    "two nodes without helpers",
)
# The columns of the table that compares the stacks.
STACKS = (
    "three nodes without helpers",
    "three nodes",
    "three nodes with BMCs",
    "Patroni, default",
    "Patroni, tight, watchdog",
)
COMPARED = (
    "power-off",
    "unlink",
    "kill-postgres",
    "freeze-postgres",
    "freeze-corosync",
    "freeze-patroni",
)


def figure(name: str) -> str:
    """Return a figure without its range, by ``TABLE/ROW`` for a row's first figure, or by ``TABLE/ROW/COLUMN``."""
    table, row, *column = name.split("/")
    (found,) = (one for one in RESULTS if (one.table, one.row) == (table, row))
    return found.figures[column[0] if column else next(iter(found.figures))].partition(" (")[0]


def measured(name: str) -> str:
    """Return a table as it was written down, and below it what gave its figures."""
    rows = [one for one in RESULTS if one.table == name]
    head = list(dict.fromkeys(column for one in rows for column in one.figures))
    lines = [_line("", *head), _line("---", *["---:"] * len(head))]
    lines += [_line(one.row, *(one.figures.get(column, "") for column in head)) for one in rows]
    by_command = {one.command: [each for each in rows if each.command == one.command] for one in rows}
    return "\n".join([*lines, "", f"Measured by {', '.join(map(_source, by_command.values()))}."])


def outages(clusters: Sequence[str] = CLUSTERS, faults: Iterable[str] = ()) -> str:
    """Return the median write outage after each fault, or after these, for every kind of cluster."""
    found = {(one.table, one.row): next(iter(one.figures.values())) for one in RESULTS if one.table in clusters}
    faults = faults or dict.fromkeys(fault for _, fault in found)
    lines = [_line("fault", *clusters), _line("---", *["---:"] * len(clusters))]
    lines += [_line(f"`{fault}`", *(found.get((table, fault), "") for table in clusters)) for fault in faults]
    sources = [f"- *{table}*: {_source([one for one in RESULTS if one.table == table])}" for table in clusters]
    return "\n".join([*lines, "", *sources])


def losses(clusters: Sequence[str], faults: Sequence[str]) -> str:
    """Return the write outage with synchronous replication, and the commits lost in each replication mode."""
    found = {(one.table, one.row): one.figures for one in RESULTS}
    lines = [_line("fault", "cluster", "write outage, synchronous", "lost, synchronous", "lost, asynchronous")]
    lines.append(_line("---", "---", "---:", "---:", "---:"))
    for fault in faults:
        for name in clusters:
            asynchronous, synchronous = (found.get((table, fault), {}) for table in (name, f"{name}, synchronous"))
            cells = [synchronous.get("write outage", ""), synchronous.get("lost", ""), asynchronous.get("lost", "")]
            lines.append(_line(f"`{fault}`", name, *cells))
    return "\n".join(lines)


def _source(rows: Iterable[Result]) -> str:
    """Say by which command rows were measured, on which hosts, and from when to when."""
    every = list(rows)
    hosts, dates = sorted({one.host for one in every}), sorted({one.date for one in every})
    when = dates[0] if len(dates) == 1 else f"{dates[0]} to {dates[-1]}"
    return f"`{every[0].command}` ({' or '.join(hosts)}; {when})"


def _line(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"
