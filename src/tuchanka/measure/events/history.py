"""A run's history: events as lines of JSON, and back."""

import json
import math
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, get_args

lazy from pydantic import ValidationError

from tuchanka.base.errors import InputError
from tuchanka.base.limits import read_lines
from tuchanka.measure.events import drill, habits  # noqa: F401 - their events register themselves
from tuchanka.measure.events.kinds import (
    KINDS,
    CampaignPlanned,
    CommitsCounted,
    Event,
    LoadCounted,
    LoadServed,
    Outcome,
    TransactionsJudged,
    WritesServed,
)
from tuchanka.measure.events.shape import validate
from tuchanka.measure.ranges import joined, length

FILE = "history.jsonl"
MOST_COMMITS = 1_000_000
"""The commits that one event may stand for; a recorder writes such an event at least every ten seconds."""
HINT = "specify the directory of a report"
PLANNED = [int, str, str, str, str]
ANOMALY = {"name": str, "words": str, "times": int, "who": Sequence, "after": Sequence, "more": int}


def to_json(event: Event) -> str:
    """Return the event as one line of JSON, without the line's end."""
    return json.dumps({"kind": event.kind, **event.values()}, separators=(",", ":"))


def from_json(line: str, *, where: str = "history") -> Event:
    """Parse one line of a run's history; raise ``InputError`` if it is no event of this version."""
    hint = "check whether the file was truncated or edited"
    try:
        values: dict[str, Any] = json.loads(line)
        event = validate(KINDS[values.pop("kind")], values)
        invalid = _find_malformed(event)
    except ValidationError as error:
        invalid = str(error.errors()[0]["loc"][0])
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        what = f"not an event of a history: {line[:80]!r}"
        raise InputError(what, where=where, hint=hint, code="invalid-history") from error
    if invalid:
        what = f"not an event of a history: {invalid!r} has an invalid value in {line[:80]!r}"
        raise InputError(what, where=where, hint=hint, code="invalid-history")
    return event


def _find_malformed(event: Event) -> str:
    """Return the name of a field that has the right type but not the right form; empty if there is none."""
    match event:
        case WritesServed():
            fits = {"last": _are_ranges([[event.first, event.last]], MOST_COMMITS)}
        case CommitsCounted() | LoadCounted():
            fits = {"ranges": _are_ranges(event.ranges)}
        case LoadServed():
            fits = {outcome: _are_ranges(getattr(event, outcome), MOST_COMMITS) for outcome in get_args(Outcome)}
            fits["waits"] = all(len(pair) == 2 for pair in event.waits)
        case CampaignPlanned():
            fits = {"trials": all(list(map(type, trial)) == PLANNED for trial in event.trials)}
        case TransactionsJudged():
            fits = {"anomalies": all(map(_is_anomaly, event.anomalies))}
        case _:
            return ""
    return next((name for name, is_fit in fits.items() if not is_fit), "")


def _are_ranges(ranges: list[list[int]], most: float = math.inf) -> bool:
    """Say whether all items are [first, last] pairs that together cover at most ``most`` numbers."""
    return all(len(pair) == 2 and pair[0] <= pair[1] for pair in ranges) and length(joined(ranges)) <= most


def _is_anomaly(anomaly: dict[str, Any]) -> bool:
    if not all(isinstance(anomaly.get(name), kind) for name, kind in ANOMALY.items()):
        return False
    texts = all(isinstance(text, str) for text in (*anomaly["who"], *anomaly["after"]))
    return texts and len(anomaly["after"]) in {0, len(anomaly["who"])}


def read_history(lines: Iterable[str], *, where: str = "history") -> Iterator[Event]:
    """Read a history line by line, empty ones left out.

    A last line that lacks its end is unfinished (the writer was killed) and left out, unless it is a whole event:
    then an editor or a copy took only the line's end away.
    """
    for number, line in enumerate(lines, 1):
        if not line.strip():
            continue
        try:
            event = from_json(line, where=f"{where}:{number}")
        except InputError:
            if line.endswith("\n"):
                raise
            return
        yield event


def stream(path: Path) -> Iterator[Event]:
    """Yield the events of a history file as they are read; raise ``InputError`` if it is unreadable or invalid."""
    try:
        with path.open(encoding="utf-8-sig") as text:
            yield from read_history(read_lines(text, where=str(path), hint=HINT), where=str(path))
    except UnicodeDecodeError as error:
        raise InputError("isn't UTF-8", where=str(path), hint="save the file as UTF-8", code="not-utf8") from error
    except OSError as error:
        what = f"can't be read: {error.strerror}"
        raise InputError(what, where=str(path), hint=HINT, code="file-unreadable") from error
