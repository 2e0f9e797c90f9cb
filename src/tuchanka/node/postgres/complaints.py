"""Finds in a server's log why it stopped, did not start, or refuses connections. Pure."""

import re
from dataclasses import dataclass

SAID = re.compile(r"\b(LOG|WARNING|ERROR|FATAL|PANIC|CONTEXT|DETAIL):\s+(.*)")
# What every server says that starts, or ends; and what ends a connection, and no server.
USUAL = re.compile(
    r"starting PostgreSQL|listening on|database system |is starting up|redo |starting backup recovery|^terminating "
    r"|^Hot standby mode is disabled|^Consistent recovery state has not"
)
SAYS_LITTLE = re.compile(r"could not load \S*pg_hba.conf|could not load /|contains errors")
BEGINS_ANEW = re.compile(r"starting PostgreSQL|received (?:fast|smart|immediate) shutdown request")
STORAGE_ERRORS = "Input/output error|Read-only file system"
DAMAGE = (
    f"(FATAL|PANIC): +(could not .*({STORAGE_ERRORS}|Structure needs cleaning)"
    "|invalid page in block|WAL contains references to invalid pages|could not locate a valid checkpoint"
    "|incorrect checksum in control file)|] (58030|XX001|XX002) "
)
"""For ``grep -E``: the fatal messages about damaged data in English, and for other languages their SQLSTATEs."""


@dataclass(frozen=True, slots=True)
class Complaint:
    """A line that is fatal, its level, and the lines beside it that say what and where."""

    level: str
    words: str
    details: tuple[str, ...] = ()

    def __str__(self) -> str:
        """Return all in one line, without the level."""
        return ": ".join([self.words, *self.details])


def said(text: str) -> list[tuple[str, str]]:
    """Return the severity and the message of each line in a PostgreSQL log."""
    return [(level, words.strip()) for level, words in SAID.findall(text)]


def complaints(log: str) -> list[Complaint]:
    """Return the FATAL and PANIC messages in a server's log since its last start or shutdown request, in order.

    The line that is fatal often only says that something couldn't be loaded; the one before says what and where.
    """
    lines = [line for line in said(BEGINS_ANEW.split(log)[-1]) if not USUAL.search(line[1])]
    fatal = []
    for at, (level, message) in enumerate(lines):
        if level in {"FATAL", "PANIC"}:
            details = [more for kind, more in lines[at + 1 : at + 2] if kind == "DETAIL"]
            if SAYS_LITTLE.search(message):
                details += [more for kind, more in lines[max(at - 2, 0) : at] if kind not in {"FATAL", "PANIC"}]
            fatal.append(Complaint(level, message, tuple(details)))
    return fatal


def last_complaint(log: str) -> str:
    """Return the log's last fatal message in one line, or an empty string."""
    return "".join(map(str, complaints(log)[-1:]))
