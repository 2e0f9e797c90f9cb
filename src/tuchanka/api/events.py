"""Turns the progress and the warnings of an API call into events."""

import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from typing import Literal

from tuchanka.api.call import Frontend
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.machines.logbook import log_step
from tuchanka.node.postgres.work_state import Measurement


@dataclass(frozen=True, slots=True)
class Event:
    """The progress of a call.

    Each step has a ``started`` event, any number of ``progress`` events, and a ``finished`` or ``failed`` event.
    Steps may overlap. ``subject`` is the step's machine, instance or cluster, ``seconds`` the time since its start. A
    ``warning`` or an ``info`` has only a ``text``. The progress of a copy has ``done_bytes`` and ``total_bytes``.
    """

    kind: Literal["started", "progress", "finished", "failed", "warning", "info"]
    step: str = ""
    subject: str = ""
    text: str = ""
    seconds: float = 0.0
    done_bytes: int | None = None
    total_bytes: int | None = None


Listener = Callable[[Event], object]


class EventFrontend(Frontend):
    """Sends events to a listener. It also serves as the ``Progress`` of steps and the ``Screen`` of a measurement."""

    def __init__(self, listener: Listener | None, confirm: bool | Callable[[str], bool] = False) -> None:
        self._emit: Listener = listener or (lambda _: None)
        self._confirm = confirm

    def show_progress(self) -> AbstractContextManager[Progress]:
        """Return this object, which reports steps as events."""
        return nullcontext(self)

    @contextmanager
    def step(self, stage: str, node: str = "") -> Iterator[Note]:
        """Report the start, the notes and the end of a step."""
        began, last_note, failed = time.monotonic(), "", True

        def note(text: str) -> None:
            nonlocal last_note
            if text != last_note:
                last_note = str(text)
                sizes = (text.state.done_bytes, text.state.total_bytes) if isinstance(text, Measurement) else ()
                self._emit(Event("progress", stage, node, last_note, time.monotonic() - began, *sizes))

        self._emit(Event("started", stage, node))
        try:
            yield note
            failed = False
        finally:
            log_step(stage, node, began, failed=failed)
            self._emit(Event("failed" if failed else "finished", stage, node, last_note, time.monotonic() - began))

    def warn(self, text: str) -> None:
        """Send a ``warning`` event."""
        self._emit(Event("warning", text=text))

    def inform(self, text: str) -> None:
        """Send an ``info`` event."""
        self._emit(Event("info", text=text))

    def confirm(self, action: str) -> None:
        """Raise ``NotConfirmed`` unless the call's argument ``confirm`` accepts the action."""
        if not (self._confirm(action) if callable(self._confirm) else self._confirm):
            super().confirm(action)

    def say(self, line: str) -> None:
        """Send a line of a measurement as an ``info`` event."""
        self.inform(line)

    def show(self, status: str) -> None:
        """Send the current state of a measurement as a ``progress`` event."""
        self._emit(Event("progress", "measure", text=status))
