"""The tables of the manual that are made from the code: ``TABLES``."""

import inspect
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import get_type_hints

from tests.docs.figures import measured, outages
from tests.docs.keys import fixed_keys, topology_keys
from tests.docs.ports import PORT_COLUMNS, list_port_rows
from tests.docs.support import COLUMNS, list_support
from tests.docs.tested import TESTED_COLUMNS, list_tested
from tuchanka.cluster.alarm_rules import ALARMS
from tuchanka.measure.events.kinds import KINDS
from tuchanka.postgres.effective import GUARDED
from tuchanka.stacks.pacemaker.timing.derive import KEYS, timing_of
from tuchanka.stacks.pacemaker.timing.timeouts import PROFILES, Timing
from tuchanka.topology.load import load
from tuchanka.topology.values import CONTROLLED
from tuchanka.trials.campaign.promises import CHECKED_BY
from tuchanka.trials.pair.faults import FAULTS as PAIR_FAULTS


def table(head: Iterable[str], rows: Iterable[Iterable[str]], *, right: int = 0) -> str:
    """Return a table; its last ``right`` columns are figures."""
    names = list(head)
    rule = ["---"] * (len(names) - right) + ["---:"] * right
    return "\n".join(f"| {' | '.join(cells)} |" for cells in (names, rule, *rows))


def said(text: str | None) -> str:
    """Return a docstring, or a text of the command line, as one line of Markdown."""
    plain = re.sub(r"\[/?[a-z]*\]|\s+", lambda found: " " if found[0].isspace() else "", text or "")
    return plain.replace("``", "`").replace("|", r"\|").replace(" >= ", " ≥ ").replace(" <= ", " ≤ ").strip()


# Timing


def timeouts() -> str:
    hints = get_type_hints(Timing, include_extras=True)
    pair = load(Path(__file__).parents[2] / "examples/pair.toml")
    timings = [timing_of(replace(pair, profile=profile), pair.clusters[0]) for profile in PROFILES]
    rows = ([f"`{key}`", *(str(getattr(timing, key)) for timing in timings)] for key in KEYS)
    return table(["key", *PROFILES, "meaning"], ([*row, hints[row[0].strip("`")].__metadata__[0]] for row in rows))


# Settings and events


def weakening() -> str:
    rows = []
    for name, one in GUARDED.items():
        for word, loss in one.losses.items():
            checks = dict.fromkeys(
                check for what in CHECKED_BY for check in CHECKED_BY[what] if what in loss.guarantees
            )
            setting = f"`{name}`, other than 0" if word == "some" else f"`{name} = {word}`"
            where = " (where replication is synchronous)" * one.synchronous
            rows.append([setting + where, loss.consequence, ", ".join(f"*{check}*" for check in checks) or "none"])
    return table(["setting", "consequence", "checks that trials skip"], rows)


def events() -> Iterator[list[str]]:
    for kind, event in KINDS.items():
        yield [f"`{kind}`", said((inspect.getdoc(event) or "").split("\n\n")[0])]


TABLES: Mapping[str, Callable[[], str]] = {
    "support": lambda: table(COLUMNS, list_support()),
    "tested systems": lambda: table(TESTED_COLUMNS, list_tested()),
    "topology": topology_keys,
    "fixed keys": fixed_keys,
    "ports": lambda: table(PORT_COLUMNS, list_port_rows()),
    "controlled parameters": lambda: ", ".join(f"`{name}`" for name in sorted(CONTROLLED)),
    "weakening settings": weakening,
    "timeouts": timeouts,
    "faults of a pair": lambda: table(
        ["fault", "effect", "exposes a client that"],
        ([f"`{fault.name}`", fault.effect, fault.exposes] for fault in PAIR_FAULTS.values()),
    ),
    "events": lambda: table(["kind", "meaning"], events()),
    "alarms": lambda: table(
        ["alarm", "severity", "after", "condition"],
        ([f"`{one.name}`", one.severity, f"{one.seconds} s", one.says] for one in ALARMS),
    ),
}
"""Name → the table, as Markdown."""


def made(name: str) -> str:
    """Return what stands in a page by this name: a table, or measured figures."""
    kind, _, rest = name.partition(": ")
    return {"measured": measured, "outages": outages}[kind](rest) if rest else TABLES[name]()
