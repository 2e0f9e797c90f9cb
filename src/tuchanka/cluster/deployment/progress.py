"""The interface through which stages and operations report their progress."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Protocol

Note = Callable[[str], None]


class Progress(Protocol):
    """Shows timed steps. A step that raises is shown as failed, and the exception goes on."""

    def step(self, stage: str, node: str = "") -> AbstractContextManager[Note]:
        """Show a step on one node, or on all; call the yielded function to report details."""


class Silent:
    """Shows nothing."""

    def step(self, stage: str, node: str = "") -> AbstractContextManager[Note]:
        """Return a context that discards the step's notes."""
        return nullcontext(lambda _: None)
