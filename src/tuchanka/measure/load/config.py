"""A load as it is asked for, and the configuration of its process."""

import re
from dataclasses import dataclass, field
from typing import Self

from tuchanka.base.errors import InputError
from tuchanka.base.sizes import size
from tuchanka.measure.load.habits import ALL, DISK_SHARE, DRAWN, HABITS

RATE, CLIENTS = 50, 4
MOST_RATE, MOST_CLIENTS = 10_000, 50
UNITS = {"MB": 1 << 20, "GB": 1 << 30}


@dataclass(frozen=True, slots=True)
class Load:
    """So many transactions a second, by so many clients.

    ``habits`` are names of habits, or the words for a mix. ``table_bytes`` is the size of their large table, or 0.
    """

    rate: int
    clients: int = CLIENTS
    habits: tuple[str, ...] = ()
    table_bytes: int = 0

    def __str__(self) -> str:
        """Return the load in the syntax of ``--load``: ``RATE:CLIENTS``, workload names, and a table size."""
        sizes = [f"{self.table_bytes // UNITS['MB']}MB"] if self.table_bytes else []
        return ",".join((f"{self.rate}:{self.clients}", *self.habits, *sizes))

    @classmethod
    def of(cls, text: str) -> Self:
        """Parse ``--load``: ``RATE[:CLIENTS]``, named workloads ("habits"), a table size; as ``200:8,batch,500MB``.

        Raises:
            InputError: it is no load, or out of bounds.
        """
        words = text.split(",")
        rate, clients, table_bytes = RATE, CLIENTS, 0
        if match := re.fullmatch(r"(\d{1,9})(?::(\d{1,9}))?", words[0]):
            rate, clients, words = int(match[1]), int(match[2] or CLIENTS), words[1:]
        if words[1:] and (match := re.fullmatch(r"([1-9]\d{0,8})(MB|GB)", words[-1])):
            table_bytes, words = int(match[1]) * UNITS[match[2]], words[:-1]
        known = (DRAWN, ALL, *HABITS)
        unknown = [word for word in words if word not in known]
        if unknown or not (0 < rate <= MOST_RATE and 0 < clients <= MOST_CLIENTS):
            hint = (
                f"use RATE[:CLIENTS] (at most {MOST_RATE} per second and {MOST_CLIENTS} clients), habits, or both, "
                "such as 200:8 or 200:8,habits,500MB"
            )
            if unknown and unknown[0][:1].isalpha():
                hint = f"choose from {', '.join(known)}"
            raise InputError(f"{text!r} is not a valid load", where="--load", hint=hint, code="invalid-load")
        return cls(rate, clients, tuple(dict.fromkeys(words)), table_bytes)

    def check_room(self, disk_bytes: int) -> None:
        """Refuse a large table whose rewrites would fill the data disk.

        Raises:
            InputError: the disk is too small.
        """
        if self.table_bytes * DISK_SHARE > disk_bytes:
            what = f"a table of {size(self.table_bytes)} needs a data disk of {size(self.table_bytes * DISK_SHARE)}"
            hint = f"choose at most {disk_bytes // DISK_SHARE // UNITS['MB']}MB, or raise machine.data_disk"
            raise InputError(what, where="--load", hint=hint, code="invalid-load")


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
