"""A run's history: events as lines of JSON, and back."""

import io
import json
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from tuchanka.errors import InputError
from tuchanka.files import encoding_of
from tuchanka.measure.events import drill  # noqa: F401 - its events register themselves
from tuchanka.measure.events.kinds import KINDS, Event
from tuchanka.measure.events.shape import misfit

FILE = "history.jsonl"


def to_json(event: Event) -> str:
    """Return the event as one line of JSON, without the line's end."""
    return json.dumps({"kind": event.kind, **event.values()}, separators=(",", ":"))


def from_json(line: str, *, where: str = "history") -> Event:
    """Read one line of a history.

    Raises:
        InputError: the line is no event of this version.
    """
    hint = "check whether the file was truncated or edited"
    try:
        values: dict[str, Any] = json.loads(line)
        event = KINDS[values.pop("kind")].of(values)
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise InputError(f"not an event of a history: {line[:80]!r}", where=where, hint=hint) from error
    if wrong := misfit(event):
        raise InputError(
            f"not an event of a history: {wrong!r} can't have its value in {line[:80]!r}", where=where, hint=hint
        )
    return event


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


def load(path: Path) -> list[Event]:
    """Read a whole history; see ``stream``."""
    return list(stream(path))


def stream(path: Path) -> Iterator[Event]:
    """Yield the events of a history as they are read.

    Raises:
        InputError: it can't be read, or isn't one.
    """
    try:
        with path.open("rb") as file:
            encoding, mark = encoding_of(file.read(4))
            file.seek(mark)
            with io.TextIOWrapper(file, encoding=encoding) as lines:
                yield from read_history(lines, where=str(path))
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it isn't UTF-8"
        raise InputError(
            f"can't be read: {reason}", where=str(path), hint="specify the directory of a report"
        ) from error
