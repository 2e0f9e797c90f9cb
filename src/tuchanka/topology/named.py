"""Finds a table of the topology by its name. Pure."""

from typing import Protocol, TypeVar

from tuchanka.base.errors import UnknownName


class _HasName(Protocol):
    @property
    def name(self) -> str: ...


N = TypeVar("N", bound=_HasName)


def find_named(kind: str, name: str, choice: tuple[N, ...]) -> N:
    """Return the table with this name, or raise ``UnknownName``."""
    for table in choice:
        if table.name == name:
            return table
    raise UnknownName(kind, name, [table.name for table in choice])
