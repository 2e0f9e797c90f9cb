"""Reads files that other processes still write."""

from collections.abc import Hashable
from pathlib import Path

from tuchanka.base.errors import InputError
from tuchanka.base.limits import LONGEST_LINE
from tuchanka.measure.events.kinds import Event
from tuchanka.trials.campaign.history import parse_event

AT_ONCE = 1 << 17
"""Bytes that are read before others have their turn."""


def stamp(*paths: Path) -> Hashable:
    """Return a fingerprint that changes when any of the files is written, created or removed."""
    parts: list[Hashable] = []
    for path in paths:
        try:
            status = path.stat()
            parts.append((status.st_ino, status.st_mtime_ns, status.st_size))
        except OSError as error:
            parts.append(error.errno)
    return tuple(parts)


class Tail:
    """The events of a file as they come. ``behind``: there are more than the last call gave."""

    def __init__(self, path: Path) -> None:
        self.behind = False
        self._path, self._offset = path, 0

    def read(self) -> list[Event]:
        """Return the events appended since the last call; a file that has shrunk is read from its beginning.

        Raises:
            InputError, OSError: it is no history, or can't be read.
        """
        self.behind = False
        try:
            size = self._path.stat().st_size
            if size == self._offset:
                return []
            with self._path.open("rb") as file:
                self._offset = file.seek(self._offset if size > self._offset else 0)
                chunk = file.read(AT_ONCE) + file.readline(LONGEST_LINE)
        except FileNotFoundError:  # not yet, or no more
            return []
        *lines, unfinished = chunk.split(b"\n")
        if len(unfinished) >= LONGEST_LINE:
            raise InputError(f"a line is longer than {LONGEST_LINE >> 20} MiB", where=str(self._path))
        length = len(chunk) - len(unfinished)
        self._offset += length
        self.behind = length >= AT_ONCE
        texts = (line.decode("utf-8-sig", "replace") for line in lines if line.strip())
        return [parse_event(text, where=str(self._path)) for text in texts]
