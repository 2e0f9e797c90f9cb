"""What an instance's settings leave of what PostgreSQL ensures. Pure.

An instance's ``settings`` are the last lines of its postgresql.conf, so they win over what is rendered before them.
Here they are read as the server reads them, every spelling of a value included, and compared with what keeps commits
and pages safe. The lint makes a finding of each difference; a trial doesn't promise what is given up.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Literal

from tuchanka.topology.instance import Instance

Guarantee = Literal["durable", "replicated", "undamaged"]
"""What can be given up.

``durable``: an acknowledged commit outlives a crash of the machine that acknowledged it. ``replicated``: it is on the
disks of the standbys that synchronous replication waits for. ``undamaged``: no page is damaged without an error.
"""


def boolean(text: str) -> str | None:
    """Return ``on`` or ``off``, or ``None`` where the server would refuse to start.

    Source: PostgreSQL, "Parameter Names and Values", and ``parse_bool`` in ``src/backend/utils/adt/bool.c``: any
    unambiguous beginning of a word, in any case.
    """
    word = text.lower()
    if not text.isascii() or not text:
        return None
    if word == "1" or "true".startswith(word) or "yes".startswith(word) or word == "on":
        return "on"
    if word == "0" or "false".startswith(word) or "no".startswith(word) or word in {"of", "off"}:
        return "off"
    return None


def commit_level(text: str) -> str | None:
    """Return the level of ``synchronous_commit``, or ``None`` where the server would refuse to start.

    Source: ``synchronous_commit_options`` in ``src/backend/utils/misc/guc_tables.c``: whole words, in any case.
    """
    word = text.lower()
    if word in {"local", "remote_write", "remote_apply"}:
        return word
    if word in {"on", "true", "yes", "1"}:
        return "on"
    return "off" if word in {"off", "false", "no", "0"} else None


_DURATION = re.compile(
    r"\s*\+?(0x[0-9a-f]+|[0-9]+\.?[0-9]*(e[+-]?[0-9]+)?|\.[0-9]+(e[+-]?[0-9]+)?)\s*(us|ms|s|min|h|d)?\s*",
    re.ASCII | re.IGNORECASE,
)


def limit(text: str) -> str | None:
    """Classify a timeout setting: ``"none"`` if it is 0 (off), ``"some"`` if it is set, ``None`` if it is invalid.

    Source: ``parse_int`` in ``src/backend/utils/misc/guc.c``.
    """
    match = _DURATION.fullmatch(text)
    if match is None:
        return None
    digits = match[1].lower()
    mantissa = digits if digits.startswith("0x") else digits.partition("e")[0]
    return "none" if not set(mantissa) - set("0x.") else "some"


@dataclass(frozen=True, slots=True)
class Loss:
    """What a value gives up, and what that leads to, in words that follow the value.

    Without guarantees it gives up nothing that a trial promises: what it leads to is worth knowing all the same.
    """

    consequence: str
    guarantees: tuple[Guarantee, ...] = ()


@dataclass(frozen=True, slots=True)
class Guarded:
    """A parameter that guarantees depend on.

    ``usual`` holds where the instance sets nothing: the rendered value, or PostgreSQL's own. ``read`` makes one word
    of every spelling. ``losses`` maps such a word to what it gives up. ``synchronous``: only synchronous replication
    depends on it.
    """

    usual: str
    read: Callable[[str], str | None]
    losses: Mapping[str, Loss]
    synchronous: bool = False


GUARDED: Mapping[str, Guarded] = {
    "synchronous_commit": Guarded(
        "on",
        commit_level,
        {
            "off": Loss(
                "a commit is acknowledged before it is on any disk: a crash or a failover loses that commit",
                ("durable", "replicated"),
            ),
            "local": Loss(
                "a commit is acknowledged before a standby has received it, so a failover can lose that commit",
                ("replicated",),
            ),
            "remote_write": Loss(
                "a commit is acknowledged before it is on a standby's disk: "
                "the loss of both machines loses that commit",
                ("replicated",),
            ),
        },
    ),
    "fsync": Guarded(
        "on",
        boolean,
        {
            "off": Loss(
                "writes are not flushed to disk: a crash of a machine loses commits and damages its data",
                ("durable", "replicated", "undamaged"),
            )
        },
    ),
    "full_page_writes": Guarded(
        "on",
        boolean,
        {
            "off": Loss(
                "a page that was half written at a crash stays damaged, and pg_rewind refuses to repair a copy",
                ("durable", "undamaged"),
            )
        },
    ),
    "data_sync_retry": Guarded(
        "off",
        boolean,
        {
            "on": Loss(
                "after a failed write to a disk the server continues as if it had succeeded: commits are lost",
                ("durable", "undamaged"),
            )
        },
    ),
    "zero_damaged_pages": Guarded(
        "off",
        boolean,
        {"on": Loss("a damaged page is treated as empty: its rows are lost", ("durable", "undamaged"))},
    ),
    "ignore_checksum_failure": Guarded(
        "off", boolean, {"on": Loss("a damaged page is read as if it were intact", ("undamaged",))}
    ),
    "ignore_invalid_pages": Guarded(
        "off",
        boolean,
        {"on": Loss("recovery skips WAL that it can't apply: those rows are lost", ("durable", "undamaged"))},
    ),
    # finish_xact_command (src/backend/tcop/postgres.c) switches it off before a transaction commits, so only a
    # commit in the middle of a statement meets it. Tried with 15 and 17; transaction_timeout ends no such wait.
    "statement_timeout": Guarded(
        "0",
        limit,
        {
            "some": Loss(
                "a COMMIT in a procedure or a DO block stops waiting for the standby at that timeout, "
                "and is acknowledged without the standby; other commits keep waiting"
            )
        },
        synchronous=True,
    ),
}
"""Parameters by which an owner can give up a guarantee; an instance's ``accept`` names those that are meant."""


def guarded(name: str) -> Guarded | None:
    """Return how a parameter can endanger commits or pages, or ``None``; ``app.fsync`` counts as ``fsync``.

    A dotted name reads like the parameter of one role or one database. PostgreSQL takes it for a parameter of an
    extension and ignores it, but a reader of the file believes what it says.
    """
    return GUARDED.get(name.rpartition(".")[2])


@dataclass(frozen=True, slots=True)
class Weakness:
    """A setting that gives up guarantees: ``value`` as the server understands it, the losses as in ``Loss``."""

    parameter: str
    value: str
    guarantees: frozenset[Guarantee]
    consequence: str


def effective(instance: Instance) -> dict[str, str | None]:
    """Return parameter → normalized value for the settings that protect data, such as fsync; ``None`` if invalid.

    Defaults are included, in the order of ``GUARDED``. Dotted names such as ``app.fsync`` follow.
    """
    values = {name: parameter.usual for name, parameter in GUARDED.items()} | dict(instance.settings)
    return {name: parameter.read(value) for name, value in values.items() if (parameter := guarded(name))}


def weaknesses(instance: Instance) -> tuple[Weakness, ...]:
    """Return the instance's settings that endanger commits or pages, such as fsync = off, even if it accepts them."""
    unsafe = []
    for name, value in effective(instance).items():
        parameter = guarded(name)
        if value is None or parameter is None or (parameter.synchronous and instance.synchronous is None):
            continue
        loss = parameter.losses.get(value)
        if loss:
            unsafe.append(Weakness(name, value, frozenset(loss.guarantees), loss.consequence))
    return tuple(unsafe)


def given_up(instance: Instance) -> frozenset[Guarantee]:
    """Return which of "durable", "replicated" and "undamaged" the instance's settings (fsync = off, say) give up."""
    return frozenset(guarantee for weakness in weaknesses(instance) for guarantee in weakness.guarantees)
