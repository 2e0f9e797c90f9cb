"""Finds events in the journal: by the marks of our programs, and by rules for other programs. Pure."""

import json
import re
from collections.abc import Collection, Sequence
from typing import NamedTuple

from tuchanka.node.events.log import NodeEvent

LONGEST_TEXT, FIRST_PERSON_UID = 600, 1000


class EventRule(NamedTuple):
    """Regular expressions for a program's identifier and its message, in which ``INSTANCE`` is any instance.

    ``text`` may use their groups, and ``{node}``. The groups ``kind``, ``machine`` and ``instance`` set these fields,
    and ``ago_ms`` dates the event back.
    """

    kind: str
    program: str
    message: str
    text: str


def match_server(kind: str, message: str, text: str) -> EventRule:
    """Return a rule for PostgreSQL's log that no quoted statement matches."""
    return EventRule(kind, "postgres-INSTANCE", rf"^\[\d+(?:-1)?\] (?:(?!:  ).)*?{message}", text)


MARKED = r"^(?:WARNING: )?(?P<text>.*) \[event: (?P<kind>[a-z-]+)(?: (?P<machine>[\w.-]+))?\]$"
OUR_PROGRAMS = r"tuchanka(?:-monitor)?|[a-z]+-(?:keeper|watch|guard)|rejoin|restore|withdraw|python3"
COMMON_RULES = (
    EventRule(
        "running-alone",
        "pair-keeper",
        r"^INSTANCE: running alone: (?P<machine>[a-z][a-z0-9-]*) (?P<why>(?:is|has) .*) \[event: running-alone\]$",
        "{instance} runs alone, because {machine} {why}",
    ),
    EventRule("", rf"{OUR_PROGRAMS}|archive-INSTANCE", MARKED, "{text}"),
    EventRule("created", "tuchanka", "^INSTANCE is created$", "{instance} is created"),
    EventRule("writable", "tuchanka-monitor", "^INSTANCE accepts writes$", "{instance} accepts writes"),
    match_server(
        "disk-full",
        r"(?:PANIC|FATAL):  (?P<error>could not .*No space left on device)",
        "the disk of {instance} is full: {error}",
    ),
    match_server(
        "storage-failed",
        r"(?:PANIC|FATAL):  (?P<error>could not .*(?:Input/output error|Read-only file system))",
        "the storage of {instance} has failed: {error}",
    ),
    match_server("crash", r"PANIC:  (?P<error>.*)", "PostgreSQL has crashed: {error}"),
    match_server(
        "crash",
        r"LOG:  (?P<error>(?:[\w ]+|background worker .*) \(PID \d+\) was terminated by signal .*"
        r"|(?:server process|client backend) \(PID \d+\) exited with exit code .*)",
        "PostgreSQL has crashed, which ends all sessions of {instance}: {error}",
    ),
    match_server("stopped", r"LOG:  received (?P<mode>\w+) shutdown request", "{instance} shuts down ({mode})"),
    match_server(
        "promoted", r"LOG:  selected new timeline ID: (?P<number>\d+)", "{instance} is promoted (timeline {number})"
    ),
    match_server("writable", r"LOG:  database system is ready to accept connections", "{instance} accepts writes"),
    EventRule(
        "out-of-memory",
        "kernel",
        r"ut of memory: Killed process (?P<pid>\d+) \(post(?:gres|master)\)",
        "memory is exhausted, and the kernel has killed the PostgreSQL process {pid}",
    ),
)


def name_instances(rules: Sequence[EventRule], instances: Collection[str]) -> list[EventRule]:
    """Return a stack's rules and the common rules, for these instances."""
    names = f"(?P<instance>{'|'.join(map(re.escape, instances))})"
    return [
        rule._replace(
            program=rule.program.replace("INSTANCE", names), message=rule.message.replace("INSTANCE", names)
        )
        for rule in (*COMMON_RULES, *rules)
    ]


def make_journal_command(rules: Sequence[EventRule], since: float) -> list[str]:
    """Return the command that prints the journal's entries which may be events."""
    pattern = re.sub(r"\?P<\w+>", "?:", "|".join(dict.fromkeys(rule.message for rule in rules)))
    fields = "--output-fields=MESSAGE,SYSLOG_IDENTIFIER,_UID"
    return ["journalctl", "--quiet", "--all", "--output=json", fields, f"--since=@{int(since)}", f"--grep={pattern}"]


def find_event(rules: Sequence[EventRule], node: str, line: str, postgres_uid: str) -> NodeEvent | None:
    """Return the event in a line of that command. Any user can write to the journal, so only services count."""
    entry = json.loads(line)
    message, program = entry.get("MESSAGE"), str(entry.get("SYSLOG_IDENTIFIER"))
    if (uid := entry.get("_UID", "0")) != postgres_uid and int(uid) >= FIRST_PERSON_UID:
        return None
    if isinstance(message, list):  # text that is not UTF-8
        message = bytes(byte for byte in message if isinstance(byte, int)).decode(errors="replace")
    for rule in rules:
        if (source := re.fullmatch(rule.program, program)) and (found := re.search(rule.message, str(message))):
            groups = source.groupdict("") | found.groupdict("")
            text = "".join(
                letter if letter.isprintable() else " " for letter in rule.text.format(node=node, **groups)
            )
            kind, machine = groups.get("kind", rule.kind), groups.get("machine") or node
            time = int(entry["__REALTIME_TIMESTAMP"]) / 1e6 - int(groups.get("ago_ms", 0)) / 1000
            return NodeEvent(time, node, kind, machine, groups.get("instance", ""), text[:LONGEST_TEXT])
    return None
