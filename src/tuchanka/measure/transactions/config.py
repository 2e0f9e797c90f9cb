"""What the process is told that does the work in a lab: one line of JSON, the only way that the password travels."""

import json
from dataclasses import asdict, dataclass, field

from tuchanka.base.errors import InputError


@dataclass(frozen=True, slots=True)
class Config:
    """Connection strings, what is to be done there, and where its history is written.

    ``work`` is a ``Wanted`` as text; ``trial`` and ``instance`` are whom the verdict is about. ``keeps_all``: the
    topology promises that this trial loses no commit.
    """

    target: str = field(repr=False)
    reads: tuple[str, ...] = field(repr=False)
    work: str
    path: str
    trial: int
    instance: str
    keeps_all: bool


def to_json(config: Config) -> str:
    """Return the config as one line of JSON, without the line's end. It holds the password."""
    return json.dumps(asdict(config), separators=(",", ":"))


def from_json(line: str) -> Config:
    """Read the config line.

    Raises:
        InputError: it is no config. The message never shows the line, which may hold a password.
    """
    try:
        values = json.loads(line)
        return Config(**{**values, "reads": tuple(values["reads"])})
    except (ValueError, KeyError, TypeError) as error:
        raise InputError("not a config of the workload", where="standard input") from error
