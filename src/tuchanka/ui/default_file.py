"""Finds the topology file of a command that names none. Completion imports this module, so it must load at once."""

import os
from pathlib import Path

VARIABLE = "TUCHANKA_TOPOLOGY"
LOCAL_FILE = Path("my.toml")


def read_variable() -> Path | None:
    """Return the file that ``TUCHANKA_TOPOLOGY`` names, which need not exist; ``None`` if it is unset or empty."""
    return Path(name) if (name := os.environ.get(VARIABLE)) else None


def find_default_file() -> Path | None:
    """Return the file of ``TUCHANKA_TOPOLOGY``, or else ``./my.toml`` if it exists; ``None`` if there is neither.

    An empty variable turns the search off. An empty ``./my.toml`` counts as absent, because the shell creates that
    file before it runs ``tuchanka topology > my.toml``.
    """
    if VARIABLE in os.environ:
        return read_variable()
    return LOCAL_FILE if os.path.lexists(LOCAL_FILE) and not is_empty(LOCAL_FILE) else None


def is_empty(file: Path) -> bool:
    """Return whether the path is a regular file without content."""
    return file.is_file() and file.stat().st_size == 0
