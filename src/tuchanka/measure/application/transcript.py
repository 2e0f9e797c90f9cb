"""What is kept of an application's output: a bounded log without secrets, and the keys of its ``ok`` lines. Pure."""

from collections import deque

from tuchanka.measure.application.attempts import ESCAPES, clean_line
from tuchanka.measure.application.environment import mask_secrets

FIRST_LINES, LAST_LINES, LONGEST_LINE = 200, 300, 300
"""``client.log`` keeps the first 200 and the last 300 lines of a client or probe, each cut to 300 characters."""


class Transcript:
    """The first and the last lines. ``keys`` has the time of each ``ok KEY``, if the transcript ``keeps_keys``."""

    def __init__(self, *, keeps_keys: bool = False) -> None:
        self.keys: dict[str, float] = {}
        self._keeps_keys = keeps_keys
        self._first: list[tuple[float, str]] = []
        self._last: deque[tuple[float, str]] = deque(maxlen=LAST_LINES)
        self._count = self._successes = 0

    def add_line(self, now: float, line: str) -> None:
        """Take a line. Of consecutive ``ok`` lines, the log keeps the first and the last."""
        word, key, *_ = *clean_line(line).split(maxsplit=2), "", ""
        self._successes = self._successes + 1 if word.lower().rstrip(":,") == "ok" else 0
        if self._successes and key and self._keeps_keys:
            self.keys[key] = now
        if self._successes > 2:
            (self._last or self._first)[-1] = now, f"{line.rstrip()}  [{self._successes:,} ok lines in a row]"
        elif word:
            self._count += 1
            (self._first if self._count <= FIRST_LINES else self._last).append((now, line))

    def list_lines(self, password: str) -> list[tuple[float, str]]:
        """Return the log's lines with their times."""
        omitted = self._count - len(self._first) - len(self._last)
        gap = [(self._last[0][0], f"[{omitted:,} lines omitted]")] if omitted else []
        return [
            (now, mask_secrets(ESCAPES.sub("", line).replace(password, "*")).rstrip()[:LONGEST_LINE])
            for now, line in (*self._first, *gap, *self._last)
        ]
