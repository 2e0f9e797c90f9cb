"""The environment variables that a topology names in place of files, as ``"$NAME"``.

``manage.install.own_files`` reads them. No child process needs them, because machines get secrets through a pipe.
"""

import os
import re
from collections.abc import Iterator
from dataclasses import fields, is_dataclass
from typing import Any

from tuchanka.base.child_environment import withhold
from tuchanka.topology.key import key_of

REFERENCE = re.compile(r"\$[A-Za-z_][A-Za-z0-9_]{0,249}")


def is_variable(source: str | os.PathLike[str]) -> bool:
    """Say whether the value of a ``*_file`` key is ``$NAME``, and not a path."""
    return bool(REFERENCE.fullmatch(os.fspath(source)))


def list_variables(table: Any) -> Iterator[str]:
    """Yield each ``$NAME`` in a topology, or in one of its tables."""
    for field in fields(table):
        value = getattr(table, field.name)
        if isinstance(value, str):
            if is_variable(value) and (key := key_of(field)) and key.value == "FileOrVariable":
                yield value
        else:
            for inner in filter(is_dataclass, value if isinstance(value, tuple) else (value,)):
                yield from list_variables(inner)


def withhold_variables(table: Any) -> None:
    """Leave a topology's variables out of the environment of child processes from now on."""
    withhold(reference.removeprefix("$") for reference in list_variables(table))
