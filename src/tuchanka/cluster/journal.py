"""Selects lines from a machine's journal: by program, time, level and pattern. Pure."""

import json
import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from typing import Literal

Level = Literal["warning", "error", "fatal"]
SYSLOG_LEVELS = ("fatal", "fatal", "fatal", "error", "warning", "notice", "info", "debug")
POSTGRESQL_LEVELS = ("fatal", "fatal", "fatal", "fatal", "error", "warning", "info", "debug")
"""The level of each syslog priority. PostgreSQL's NOTICE has the priority of its WARNING; see its elog.c."""
POSTGRESQL = "postgres-"
"""An instance's name follows this prefix in its syslog identifier."""
CHUNK = re.compile(r"\[(\d+)(?:-\d+)?\] (?:\d{4}-\d\d-\d\d [\d:.]+ \S+ \[\d+\] )?")
"""PostgreSQL's numbers of a message and of its line; then the default prefix, whose time and PID the journal has."""
SUDO = "sudo"
MOST_PROCESSES = 10_000


@dataclass(frozen=True, slots=True)
class Line:
    """A line of the journal at a Unix ``time``; the lines of one message of PostgreSQL have the same ``number``."""

    time: float
    program: str
    pid: int | None
    level: str
    text: str
    number: str = ""


def render_command(
    instances: Collection[str], *, is_whole_machine: bool, since: float | None, level: Level | None, follow: bool
) -> list[str]:
    """Return the journalctl command for the lines of these instances, and perhaps of the machine's other programs."""
    fields = "--output-fields=MESSAGE,PRIORITY,SYSLOG_IDENTIFIER,_COMM,_PID"
    command = ["journalctl", "--quiet", "--all", "--output=json", fields]
    if since is not None:
        command += [f"--since=@{since:.0f}", "--no-tail"]
    if follow:
        command.append("--follow")
    if is_whole_machine and not level:
        return command
    servers = [f"SYSLOG_IDENTIFIER={POSTGRESQL}{name}" for name in instances]
    matches = [*servers, *_match_priorities(POSTGRESQL_LEVELS, level)] if servers else []
    if is_whole_machine:
        matches += [*(["+"] if matches else []), *_match_priorities(SYSLOG_LEVELS, level)]
    return [*command, *matches]


def _match_priorities(levels: tuple[str, ...], least: Level | None) -> list[str]:
    """Return journalctl's matches for the priorities that have at least this level."""
    count = levels.index(least) + levels.count(least) if least else 0
    return [f"PRIORITY={priority}" for priority in range(count)]


def parse_lines(entries: Iterable[bytes]) -> Iterator[Line]:
    """Yield the lines in journalctl's output, except those of sudo, which each of our own commands causes."""
    for entry in map(json.loads, entries):
        program, message = _decode(entry.get("SYSLOG_IDENTIFIER", entry.get("_COMM"))), _decode(entry.get("MESSAGE"))
        if program == SUDO:
            continue
        is_postgresql, priority = program.startswith(POSTGRESQL), _decode(entry.get("PRIORITY", "6"))
        levels = POSTGRESQL_LEVELS if is_postgresql else SYSLOG_LEVELS
        level = levels[int(priority)] if priority in {*"01234567"} else "info"
        chunk = CHUNK.match(message) if is_postgresql else None
        text, number = (message[chunk.end() :], chunk[1]) if chunk else (message, "")
        pid = int(entry["_PID"]) if "_PID" in entry else None
        yield Line(int(entry["__REALTIME_TIMESTAMP"]) / 1e6, program, pid, level, text, number)


def _decode(field: object) -> str:
    """Return a field's text. journalctl gives a list of bytes for text that is not printable UTF-8."""
    if isinstance(field, list) and all(isinstance(byte, int) for byte in field):
        return bytes(field).decode(errors="replace")
    return "" if field is None else str(field)


def filter_messages(lines: Iterable[Line], pattern: re.Pattern[str]) -> Iterator[Line]:
    """Yield each line whose text or PID matches, with the rest of its message, such as an error's statement."""
    messages: dict[int | None, tuple[str, list[Line] | None]] = {}  # by process; no list once the message has matched
    for line in lines:
        number, held = messages.pop(line.pid, ("", None))
        if not line.number or line.number != number:
            held = []
        if held is None or pattern.search(line.text) or pattern.fullmatch(str(line.pid)):
            yield from (*(held or ()), line)
            held = None
        else:
            held.append(line)
        messages[line.pid] = line.number, held
        if len(messages) > MOST_PROCESSES:
            del messages[next(iter(messages))]
