"""Collects the work that a change has left undone, for the end of its command."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

OWED: ContextVar[list[str] | None] = ContextVar("owed", default=None)


@contextmanager
def collect_owed() -> Iterator[list[str]]:
    """Yield a list that collects the warnings of undone work which ``note_owed`` gets inside the block."""
    lines: list[str] = []
    with OWED.set(lines):
        yield lines


def note_owed(*lines: str) -> None:
    """Have the command warn of these lines at its end."""
    if (owed := OWED.get()) is not None:
        owed += (line for line in lines if line not in owed)
