"""Records a run's history, and reads recorded runs through their migration."""

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Self

from tuchanka.base.errors import InputError, TopologyError
from tuchanka.measure.events.history import from_json, stream, to_json
from tuchanka.measure.events.kinds import Event, RunCompleted
from tuchanka.migrations.history import is_complete_without_event, upgrade_event
lazy from tuchanka.migrations.topology import stamp_topology, upgrade_recorded_topology
lazy from tuchanka.topology.load import parse, read
lazy from tuchanka.topology.types import Topology


def parse_event(line: str, *, where: str) -> Event:
    """Return the event in a line of a recorded history, or raise ``InputError``."""
    return upgrade_event(from_json(line, where=where))


def stream_history(path: Path) -> Iterator[Event]:
    """Yield the events of a recorded history; raise ``InputError`` if the file is unreadable, or no history."""
    return map(upgrade_event, stream(path))


def load_history(path: Path) -> list[Event]:
    """Return all events in a run's history file; raise ``InputError`` if it is unreadable, or no history."""
    return list(stream_history(path))


def record_topology(file: Path, text: str) -> None:
    """Write the applied topology beside a history."""
    file.write_text(stamp_topology(text), encoding="utf-8")


def has_completed(events: Sequence[Event]) -> bool:
    """Whether a history shows that its run has used up its plan or its duration."""
    return any(isinstance(event, RunCompleted) for event in events) or is_complete_without_event(events)


def load_recorded_topology(file: Path) -> Topology | None:
    """Return the topology beside a history; ``None`` if there is none, or if it is invalid."""
    try:
        return parse(upgrade_recorded_topology(read(file)), str(file), existing=True) if file.exists() else None
    except TopologyError:
        return None


class History:
    """Appends events to ``history.jsonl``; each is on disk as a whole line or not at all (line buffering).

    What the file held before is in ``events``, too; an unfinished last line (its writer was killed) is cut off.

    Raises:
        InputError: the file holds something else than a history.
    """

    def __init__(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        self.path = path
        self.events: list[Event] = load_history(path) if path.exists() else []
        self.watchers: list[Callable[[Event], None]] = []
        self._file = path.open("a", buffering=1, encoding="utf-8")
        recorded = path.read_bytes()
        end = recorded.rfind(b"\n") + 1
        if _is_event(recorded[end:]):  # an editor has left out the last line's end
            self._file.write("\n")
        else:
            self._file.truncate(end)

    @property
    def folder(self) -> Path:
        """The run's directory, which contains the history file."""
        return self.path.parent

    def add(self, event: Event) -> None:
        """Append an event and show it to the watchers."""
        self._file.write(to_json(event) + "\n")
        self.events.append(event)
        for watch in self.watchers:
            watch(event)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()


def _is_event(line: bytes) -> bool:
    """Return whether a line that lacks its newline is a complete event."""
    try:
        return bool(line.strip()) and bool(from_json(line.decode("utf-8-sig")))
    except InputError, UnicodeDecodeError:
        return False
