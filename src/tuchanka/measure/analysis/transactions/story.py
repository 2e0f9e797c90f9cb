"""What was found in a history of transactions, in words: who did what, when, and why that can't be. Pure."""

import math
from collections.abc import Hashable, Iterator
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from textwrap import wrap
from typing import Any

from tuchanka.base.files import printable
from tuchanka.measure.analysis.transactions.dependencies import Anomaly, Kind
from tuchanka.measure.analysis.transactions.history import TIMELINE, Append, History, Read, Transaction
from tuchanka.measure.analysis.transactions.judge import Found
from tuchanka.measure.analysis.transactions.reasons import CYCLES, reasons
from tuchanka.measure.events.kinds import TransactionsJudged

COLUMNS = 78
OUTCOMES = {"ok": "committed", "fail": "rolled back", "info": "outcome unknown"}
MOST_STEPS, MOST_ELEMENTS = 10, 6
A_YEAR_S = 3e7  # more than that since 1970 is a time of day, less a time since the beginning
WHY = {
    Kind.WROTE_AFTER: "it appended {element} to list {key} later",
    Kind.SAW: "it saw {element} in list {key}",
    Kind.UNSEEN: "that one didn't see {element} in list {key}",
}


def as_data(history: History, found: Found) -> dict[str, Any]:
    """Return an anomaly for programs."""
    return {
        "name": found.name,
        "words": found.words,
        "times": found.times,
        "example": asdict(example(history, found.example)),
        "transactions": [_as_data(history.transactions[number]) for number in found.example.cast],
    }


def _as_data(done: Transaction) -> dict[str, Any]:
    times = {"began_s": done.since, "ended_s": done.until}
    return {
        "process": done.process,
        "outcome": done.outcome,
        "server": done.server or None,
        **{name: None if math.isnan(time) else time for name, time in times.items()},
        "value": [
            ["append", step.key, step.element] if isinstance(step, Append) else ["r", step.key, step.elements]
            for step in done.steps
        ],
    }


@dataclass(frozen=True, slots=True)
class Example:
    """The transactions that show an anomaly, in words.

    ``after``: in a circle, why each has to come after the one before it, and the first after the last. ``more`` are
    left out.
    """

    who: tuple[str, ...]
    after: tuple[str, ...] = ()
    more: int = 0

    def lines(self) -> Iterator[str]:
        """Yield it as lines that fit a terminal when they are indented."""
        for number, who in enumerate(self.who, 1):
            head, _, did = who.partition(": ")
            yield from folded(f"{number}. {head}:")
            yield from folded(f"   {did}")
            if self.after:
                yield from folded(f"   is after {number - 1 or len(self.who)}: {self.after[number - 1]}")
        if self.more:
            yield f"... and {self.more} more transactions"


def folded(line: str) -> list[str]:
    """Return a line as several that fit; what a history's author wrote can't steer the terminal."""
    return wrap(printable(line), COLUMNS, subsequent_indent="   ", break_on_hyphens=False)


def example(history: History, anomaly: Anomaly) -> Example:
    """Return who shows the anomaly, and how."""
    cast = anomaly.cast[:MOST_STEPS]
    more, keys = len(anomaly.cast) - len(cast), _keys(history, anomaly)
    circle = anomaly.name.startswith(CYCLES) and not more
    return Example(
        tuple(_who(history, number, keys, anomaly) for number in cast),
        tuple(_why(history, cast[at - 1], number) for at, number in enumerate(cast)) if circle else (),
        more,
    )


def _keys(history: History, anomaly: Anomaly) -> set[Hashable]:
    """Return the lists that the anomaly is about: its own, or those that several of its transactions used."""
    if anomaly.key is not None:
        return {anomaly.key}
    if anomaly.name == "two-primaries":
        return set()
    used = [{step.key for step in history.transactions[number].steps} for number in anomaly.cast]
    return {key for keys in used for key in keys if sum(key in others for others in used) > 1}


def _where(history: History, done: Transaction) -> str:
    """Say who served a transaction, and how it lies to the nearest promotion, as clients saw that."""
    where = " on " + TIMELINE.sub(r" (timeline \1)", done.server) if done.server else ""
    if not history.promotions:
        return where
    first = min(history.promotions, key=lambda first: abs(first.began - done.began))
    side = "before" if done.began < first.began else "after"
    return f"{where}, {side} the promotion" + (f" to timeline {first.timeline}" if history.promotions[1:] else "")


def _who(history: History, number: int, keys: set[Hashable], anomaly: Anomaly) -> str:
    done = history.transactions[number]
    where = _where(history, done)
    steps = [step for step in done.steps if step.key in keys] or list(done.steps)
    did = ", ".join(_step(step, anomaly.elements) for step in steps)
    if anomaly.name == "wrong-total":
        did = f"found a total of {done.total}"
    times = "-".join(clock(time) for time in (done.since, done.until) if not math.isnan(time))
    return f"{times + ' ' if times else ''}session {done.process}{where}: {did}; {OUTCOMES[done.outcome]}"


def _step(step: Append | Read, about: tuple[Hashable, ...]) -> str:
    if isinstance(step, Append):
        return f"appended {step.element} to list {step.key}"
    elements = step.elements
    if not elements:
        return f"read list {step.key}: empty"
    begin = next((at for at, element in enumerate(elements) if element in about), len(elements))
    shown = elements[max(0, min(begin + 2, len(elements)) - MOST_ELEMENTS) :][:MOST_ELEMENTS]
    before = "… " if shown[0] is not elements[0] else ""
    after = " …" if shown[-1] is not elements[-1] else ""
    return f"read list {step.key}: {before}{' '.join(map(str, shown))}{after}"


def clock(time: float) -> str:
    """Return a time of day, or the seconds since the history began."""
    if A_YEAR_S < time < 1000 * A_YEAR_S:
        return f"{datetime.fromtimestamp(time, UTC).astimezone():%H:%M:%S.%f}"[:-3]
    return f"{time:.3f} s"


def _why(history: History, first: int, second: int) -> str:
    """Say why the second transaction comes after the first one."""
    for kind, step in reasons(history, first, second):
        if kind == Kind.WROTE_AFTER and step.element not in history.longest[step.key]:
            return f"list {step.key} was read with that one's append, and without {step.element}"
        return WHY[kind].format(key=step.key, element=step.element)
    return "it began when that one had ended"


# What came of all of them


def verdict_line(found: TransactionsJudged) -> str:
    """Say in a sentence whether the transactions saw what their isolation promises."""
    done = f"{found.transactions:,} transactions at {found.isolation}"
    if found.anomalies:
        return f"{done} broke their promise ({found.model})"
    return f"{done}: {found.problem or f'as promised ({found.model})'}"


def gone_line(found: TransactionsJudged) -> str:
    """Say what a failover took back; empty where it took nothing."""
    if not (found.lost or found.misled):
        return ""
    lost = f"{found.lost:,} acknowledged transactions are lost, and {found.misled:,} had read lost data"
    return lost if found.keeps_all or found.anomalies else f"{lost}, which is possible with asynchronous replication"


def standbys_line(found: TransactionsJudged) -> str:
    """Say how late reads on standbys were; empty where there were none."""
    if not found.on_standbys:
        return ""
    line = f"{found.stale:,} of {found.on_standbys:,} reads on standbys were stale"
    return f"{line}, by up to {found.stale_s:.3f} s" if found.stale else line


def verdict_lines(found: TransactionsJudged) -> list[str]:
    """Return the verdict, and what there is to say of lost commits and of standbys."""
    return [line for line in (verdict_line(found), gone_line(found), standbys_line(found)) if line]


def often(times: int) -> str:
    """Say how often something was seen, after a comma; nothing where it was once."""
    return f", {times:,} times" if times > 1 else ""
