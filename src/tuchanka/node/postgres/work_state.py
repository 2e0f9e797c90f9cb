"""What a node reports about long work that runs there as a unit, and how that is worded."""

import math
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Self
from urllib.parse import unquote

from tuchanka.base.durations import format_duration
from tuchanka.base.sizes import size

DIRECTORY = "/run/tuchanka-work"
"""Has a directory for each unit. A reboot ends the units and empties it."""
SHOW = (
    f'for work in {DIRECTORY}/*/; do flock --shared --nonblock --conflict-exit-code 9 "$work/running" true; '
    '[ $? != 9 ] || { cat "$work/state"; echo; }; done'
)
"""The shell command whose output ``read_running`` takes."""
FIRST_LINE_S, LONGEST_PAUSE_S = 3.0, 60.0
IDLE_S = 30
"""After so long without progress, the description says so."""


@dataclass(frozen=True, slots=True)
class WorkState:
    """How far long work on a node has come.

    ``total_bytes``, ``left_s`` and ``max_rate`` are ``None`` where they are unknown, or there is no limit. Rates are
    bytes a second. ``phase`` is the last line that the program wrote, ``stop_command`` cancels the work on its node.
    """

    kind: str
    instance: str
    done_bytes: int = 0
    total_bytes: int | None = None
    rate: int = 0
    left_s: int | None = None
    max_rate: int | None = None
    elapsed_s: int = 0
    idle_s: int = 0
    phase: str = ""
    stop_command: str = ""

    @property
    def figures(self) -> str:
        """Bytes, total, rate and time left, as far as they are known."""
        if self.total_bytes:
            amount = f"{size(self.done_bytes)} of {size(self.total_bytes)}"
        elif self.done_bytes:
            amount = size(self.done_bytes)
        else:
            amount = self.phase or "starting"
        if self.idle_s >= IDLE_S:
            return f"{amount}, no progress for {format_duration(self.idle_s)}"
        if self.total_bytes and self.done_bytes >= self.total_bytes:
            return f"{amount}, finishing"
        rate = f", {size(self.rate)}/s" if self.rate else ""
        return amount + rate + ("" if self.left_s is None else f", {format_duration(self.left_s)} left")

    def __str__(self) -> str:
        limit = f" (limit {size(self.max_rate)}/s)" if self.max_rate else ""
        return f"{self.kind} of {self.instance}: {self.figures}{limit}"


class Measurement(str):
    """A progress note with the figures of long work; displays that keep their lines show it only now and then."""

    __slots__ = ("state",)
    state: WorkState

    def __new__(cls, state: WorkState) -> Self:
        """Return the job's progress figures as a string that also carries the ``state``."""
        note = super().__new__(cls, state.figures)
        note.state = state
        return note


Note = Callable[[str], None]


def ignore_note(_: str) -> None:
    """Show no progress."""


def thin_out(show: Note) -> Note:
    """Wrap ``show`` for a log: messages pass, but progress measurements only as whole lines, at growing intervals."""
    began = due = 0.0
    elapsed = math.inf

    def note(text: str) -> None:
        nonlocal began, due, elapsed
        if not isinstance(text, Measurement):
            show(text)
            return
        now = time.monotonic()
        if text.state.elapsed_s < elapsed:  # other work has begun
            began, due = now, now + FIRST_LINE_S
        elapsed = text.state.elapsed_s
        if now >= due:
            due = now + min(max(now - began, FIRST_LINE_S), LONGEST_PAUSE_S)
            show(str(text.state))

    return note


def read_fields(text: str) -> dict[str, str]:
    """Read the lines ``KEY=VALUE`` of a supervisor's state."""
    pairs = (line.partition("=") for line in text.splitlines())
    return {key: unquote(value) for key, equals, value in pairs if equals}


def make_state(fields: Mapping[str, str]) -> WorkState:
    """Return a long job's progress from the ``KEY=VALUE`` fields of its supervisor's state file."""
    done, total, rate = (int(fields.get(key) or 0) for key in ("done", "total", "rate"))
    return WorkState(
        kind=fields.get("kind", "work"),
        instance=fields.get("instance", ""),
        done_bytes=done,
        total_bytes=total or None,
        rate=rate,
        left_s=max(total - done, 0) // rate if total and rate else None,
        max_rate=int(fields.get("limit") or 0) or None,
        elapsed_s=int(fields.get("elapsed") or 0),
        idle_s=int(fields.get("idle") or 0),
        phase=fields.get("phase", ""),
        stop_command=fields.get("stop", ""),
    )


def read_running(text: str) -> tuple[WorkState, ...]:
    """Return the state of each unfinished job (such as a base backup) in the output of the command ``SHOW``."""
    blocks = map(read_fields, text.split("\n\n"))
    return tuple(make_state(fields) for fields in blocks if "id" in fields and "status" not in fields)
