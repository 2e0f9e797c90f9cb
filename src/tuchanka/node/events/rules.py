"""Finds events in the journal: by the marks of our programs, and by rules for other programs. Pure."""

import json
import re
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any, Literal, NamedTuple

from tuchanka.node.events.log import NodeEvent
from tuchanka.node.postgres.complaints import STORAGE_ERRORS, last_complaint

LONGEST_TEXT, FIRST_PERSON_UID, MOST_COMPLAINTS = 600, 1000, 200
COLOURS = re.compile(r"\x1b\[[0-9;]*m")
OF_SESSION = re.compile(r"\[\d+(?:-1)?\] (?:(?!:  ).)*? user=")
AFTER_LOGIN = ("2", "4")
"""The priorities of PANIC and ERROR. A session's other lines may have any text as the user name of a failed login."""
FACTS = {"time": 0.0, "instance": "", **NodeEvent._field_defaults}
STEP, COMPLAINT = "step", "complaint"
"""A complaint is no event; it is quoted if its process turns out to have ended a start."""


class EventRule(NamedTuple):
    """Regular expressions for a program's identifier and its message, in which ``INSTANCE`` is any instance.

    A rule with a ``text`` makes an event. That text may use the groups, and ``{node}``. A group with the name of an
    event's field sets that field, and ``ago_ms`` dates the event back.

    A rule with a ``point`` marks that step of a failover, for ``explain`` and the reports of trials. There,
    ``TARGET`` is a machine that was hit, and ``VIP`` the name of the primary's VIP. The step counts only ``after``
    another point, and in the journals ``of`` these nodes.
    """

    kind: str
    program: str
    message: str
    text: str
    point: str = ""
    after: str = ""
    of: Literal["survivors", "hit", "any"] = "any"


def match_step(
    point: str, program: str, message: str, *, after: str = "", of: Literal["survivors", "hit", "any"] = "any"
) -> EventRule:
    """Return a rule that makes no event, but marks a journal line as the step ``point`` of a failover.

    The line counts only ``after`` another step, and in the journals ``of`` the surviving, the failed, or any nodes.
    """
    return EventRule(STEP, program, message, "", point, after, of)


def match_server(kind: str, message: str, text: str) -> EventRule:
    """Return a rule that makes an event with ``text`` of PostgreSQL's ``message``, unless a statement quotes it."""
    return EventRule(kind, "postgres-INSTANCE", rf"^\[\d+(?:-1)?\] (?:(?!:  ).)*?{message}", text)


MARKED = (
    r"^(?:WARNING: )?(?P<text>.*) \[event: (?P<kind>[a-z-]+)(?: (?P<machine>[\w.-]+))?(?P<facts>(?: \w+=[\w.-]*)*)\]$"
)
READY = "database system is ready to accept connections"
EARLY_ERROR = (
    r"^(?:[-\d]+ [\d:.]+ \S+ \[\d+\] "
    r"(?:FATAL:  |LOG:  (?=syntax|invalid value|unrecognized|could not open|.* is outside))"
    r"|postgres: |but (?=could not open))(?P<error>.*)"
)
"""What PostgreSQL prints when it fails before it has opened its log."""
CANNOT_START = "PostgreSQL cannot start: {error}"
OUR_PROGRAMS = r"tuchanka(?:-monitor)?|[a-z]+-(?:keeper|watch|guard)|rejoin|restore|withdraw|python3"
COMMON_RULES = (
    EventRule(
        "running-alone",
        "pair-keeper",
        r"^INSTANCE: running alone: (?P<machine>[a-z][a-z0-9-]*) (?P<why>(?:is|has) .*) \[event: running-alone\]$",
        "{instance} runs alone, because {machine} {why}",
    ),
    EventRule("", "pair-keeper|restore", f"^(?=INSTANCE: ){MARKED}", "{text}"),
    EventRule("", rf"{OUR_PROGRAMS}|archive-INSTANCE", MARKED, "{text}"),
    EventRule("created", "tuchanka", "^INSTANCE is created$", "{instance} is created"),
    match_server(
        "disk-full",
        r"(?:PANIC|FATAL):  (?P<error>could not .*No space left on device)",
        "the disk of {instance} is full: {error}",
    ),
    match_server(
        "storage-failed",
        rf"(?:PANIC|FATAL):  (?P<error>could not .*(?:{STORAGE_ERRORS}))",
        "the storage of {instance} has failed: {error}",
    ),
    match_server("write-failed", r"ERROR:  (?P<error>could not extend file .*)", "a write has failed: {error}"),
    match_server("crash", r"PANIC:  (?P<error>.*)", "PostgreSQL has crashed: {error}"),
    match_server(
        "crash",
        r"LOG:  (?P<error>(?:[\w ]+|background worker .*) \(PID \d+\) was terminated by signal .*"
        r"|(?:server process|client backend) \(PID \d+\) exited with exit code .*)",
        "PostgreSQL has crashed, which ends all sessions of {instance}: {error}",
    ),
    match_server("stopped", r"LOG:  received (?P<mode>\w+) shutdown request", "{instance} shuts down ({mode})"),
    match_server(
        "promoted",
        r"LOG:  selected new timeline ID: (?P<timeline>\d+)",
        "{instance} is promoted (timeline {timeline})",
    ),
    match_server("writable", f"LOG:  {READY}", "{instance} accepts writes"),
    EventRule("start-failed", "postgres-INSTANCE", EARLY_ERROR, CANNOT_START),
    match_server(
        COMPLAINT,
        r"(?P<line>FATAL:  (?!the database system|terminating|connection to|could not connect"
        r"|sorry|.*authentication).*"
        r"|CONTEXT:  line \d+ of configuration file .*)",
        "{line}",
    ),
    match_server(
        "start-failed",
        r"LOG:  (?:startup process \(PID (?P<failed>\d+)\) exited with exit code 1|database system is shut down)",
        CANNOT_START,
    ),
    EventRule(
        "out-of-memory",
        "kernel",
        r"ut of memory: Killed process (?P<pid>\d+) \(post(?:gres|master)\)",
        "memory is exhausted, and the kernel has killed the PostgreSQL process {pid}",
    ),
)


def name_instances(rules: Sequence[EventRule], instances: Collection[str]) -> list[EventRule]:
    """Return the common journal rules and ``rules``, with regular expressions in place of their placeholders.

    ``INSTANCE`` matches these instances, and ``TARGET`` and ``VIP`` match any word.
    """
    names = f"(?P<instance>{'|'.join(map(re.escape, instances))})"
    return fill_names((*COMMON_RULES, *rules), {"INSTANCE": names, "TARGET": r"\S+", "VIP": r"\S+"})


def fill_names(rules: Iterable[EventRule], names: Mapping[str, str]) -> list[EventRule]:
    """Replace each placeholder in the rules with its regular expression."""

    def fill(pattern: str) -> str:
        return re.sub("|".join(names), lambda word: names[word[0]], pattern)

    return [rule._replace(program=fill(rule.program), message=fill(rule.message)) for rule in rules]


def join_messages(rules: Iterable[EventRule]) -> str:
    """Return one regular expression for the messages of all rules."""
    return re.sub(r"\?P<\w+>", "?:", "|".join(dict.fromkeys(rule.message for rule in rules)))


def make_journal_command(rules: Sequence[EventRule], since: float) -> list[str]:
    """Return the command that prints the journal's entries which may be events."""
    fields = "MESSAGE,PRIORITY,SYSLOG_IDENTIFIER,_UID,_PID"
    options = ["--output=json", f"--output-fields={fields}", f"--since=@{int(since)}"]
    return ["journalctl", "--quiet", "--all", *options, f"--grep={join_messages(rules)}"]


class EventFinder:
    """Reads the lines of that command in their order."""

    def __init__(self, rules: Sequence[EventRule], node: str, postgres_uid: str) -> None:
        self._rules, self._node, self._postgres_uid = rules, node, postgres_uid
        self._complaints: deque[tuple[str, NodeEvent]] = deque(maxlen=MOST_COMPLAINTS)

    def read_line(self, line: str) -> Iterator[NodeEvent]:
        """Yield the event and failover step in a JSON line of journalctl; skip human users, who could forge them."""
        entry = json.loads(line)
        message, program = entry.get("MESSAGE"), str(entry.get("SYSLOG_IDENTIFIER"))
        if (uid := entry.get("_UID", "0")) != self._postgres_uid and int(uid) >= FIRST_PERSON_UID:
            return
        if isinstance(message, list):  # text that is not UTF-8
            message = bytes(byte for byte in message if isinstance(byte, int)).decode(errors="replace")
        message, time = COLOURS.sub("", str(message)), int(entry["__REALTIME_TIMESTAMP"]) / 1e6
        if OF_SESSION.match(message) and entry.get("PRIORITY") not in AFTER_LOGIN:
            return
        step = NodeEvent(time, self._node, STEP, self._node, "", _clean_text(message), program=program)
        matches = [
            (rule, source.groupdict("") | hit.groupdict(""))
            for rule in self._rules
            if (source := re.fullmatch(rule.program, program)) and (hit := re.search(rule.message, message))
        ]
        for rule, groups in [match for match in matches if match[0].text][:1]:
            yield from self._make_event(rule, groups, step, entry.get("_PID", ""))
        if any(rule.point for rule, _ in matches):
            yield step

    def _make_event(self, rule: EventRule, groups: dict[str, str], line: NodeEvent, pid: str) -> Iterator[NodeEvent]:
        """Yield the event for a journal line of process ``pid`` that has matched a rule with these ``groups``.

        A FATAL line (a "complaint") is only remembered. A failed start quotes its process's complaint of the last
        minute, and is no event without one.
        """
        if "failed" in groups:
            complaints = (event for author, event in self._complaints if author == (groups["failed"] or pid))
            recent = (complaint.text for complaint in complaints if complaint.time > line.time - 60)
            groups["error"] = last_complaint("\n".join(recent))
            if not groups["error"]:
                return
        event = line._replace(
            time=line.time - int(groups.get("ago_ms") or 0) / 1000,
            kind=groups.get("kind", rule.kind),
            machine=groups.get("machine") or line.node,
            text=_clean_text(rule.text.format(node=line.node, **groups)),
        )
        if event.kind == COMPLAINT:
            self._complaints.append((pid, event))
        else:
            yield event._replace(**_read_facts(groups))


def _read_facts(groups: Mapping[str, str]) -> dict[str, Any]:
    """Return the event's fields from regex groups and ``name=value`` words; unknown or bad ones are skipped."""
    facts = {}
    for name, value in (*groups.items(), *(word.split("=") for word in groups.get("facts", "").split())):
        with suppress(KeyError, ValueError):
            facts[name] = type(FACTS[name])(value)
    return facts


def _clean_text(text: str) -> str:
    return "".join(letter if letter.isprintable() else " " for letter in text[:LONGEST_TEXT])
