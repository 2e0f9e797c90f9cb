"""A load as it is asked for, and what its process is told: a line of JSON, the only way that the password travels."""

import json
import re
from dataclasses import asdict, dataclass, field
from typing import Self

from tuchanka.base.errors import InputError

CLIENTS = 4
MOST_RATE, MOST_CLIENTS = 10_000, 50


@dataclass(frozen=True, slots=True)
class Load:
    """So many transactions a second, by so many clients."""

    rate: int
    clients: int = CLIENTS

    def __str__(self) -> str:
        """Return the load as ``of`` reads it."""
        return f"{self.rate}:{self.clients}"

    @classmethod
    def of(cls, text: str) -> Self:
        """Read ``200`` or ``200:8``.

        Raises:
            InputError: it is no load, or out of bounds.
        """
        found = re.fullmatch(r"(\d{1,9})(?::(\d{1,9}))?", text)
        rate, clients = (int(found[1]), int(found[2] or CLIENTS)) if found else (0, 0)
        if not (0 < rate <= MOST_RATE and 0 < clients <= MOST_CLIENTS):
            raise InputError(
                f"{text!r} is not a valid load",
                where="--load",
                hint=f"use RATE or RATE:CLIENTS, such as 200:8; at most {MOST_RATE} per second and "
                f"{MOST_CLIENTS} clients",
                code="invalid-load",
            )
        return cls(rate, clients)


# --- What the load's process is told: one line of JSON on its standard input, the only way that the password travels


@dataclass(frozen=True, slots=True)
class Config:
    """Where the transactions go, and how many. ``deadline_s`` covers connect and statement of one."""

    load: Load
    instance: str
    address: str
    port: int
    user: str
    password: str = field(repr=False)
    deadline_s: float = 1.0
    attributes: str = "any"
    is_pooled: bool = False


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
        return Config(load=Load(**values.pop("load")), **values)
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise InputError("not a config of the load", where="standard input") from error
