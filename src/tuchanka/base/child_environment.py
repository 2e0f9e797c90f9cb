"""The environment of local child processes, which lacks the variables that hold a topology's secrets."""

import os
from collections.abc import Iterable

_WITHHELD: set[str] = set()


def withhold(names: Iterable[str]) -> None:
    """Leave these variables out of ``make_environment`` from now on; ``os.environ`` is not changed."""
    _WITHHELD.update(names)


def make_environment(**changes: str) -> dict[str, str]:
    """Return the environment for a local child process: ours with these ``changes``, but without secrets."""
    return {name: value for name, value in (os.environ | changes).items() if name not in _WITHHELD}
