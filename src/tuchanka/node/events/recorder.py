"""The program ``events`` follows the journal, and flushes each event to the node's log before a reset loses it.

After a reset, the program also reads the end of the previous boot's journal. A full disk, a discarded file or a wait
that recurs is recorded once a minute. Of a PITR or an upgrade, the log has only the command and the restarts, and it
lacks the sessions that end with a revoked account. For the time before this program was installed, ``tuchanka
events`` searches the journals, which show no power loss.
"""

import json
import os
import pwd
import re
import select
import signal
import subprocess
import sys
import time
from collections import deque
from pathlib import Path

from tuchanka.node.common.text import read_text, replace_text
from tuchanka.node.events.log import (
    FILE_BYTES,
    LOG,
    MODES,
    SETTINGS,
    NodeEvent,
    append_events,
    has_running_command,
    read_recent,
)
from tuchanka.node.events.rules import EventFinder, EventRule, make_journal_command
from tuchanka.node.links import settings as link_settings
from tuchanka.node.rejoin.state import is_paused

ALIVE_S = 4.0
"""The recorder leaves a sign of life so often. After a power loss, the last sign gives the time."""
CATCH_UP_S, OVERLAP_S = 86400, 10
"""At its start, the recorder reads the journal from shortly before its last sign of life, but at most for a day."""
REPEAT_S, REMEMBERED = 60.0, 1000
NUMBERS = re.compile(r"\b[\dA-F]+\b")
RECURRING = frozenset(
    {
        "disk-full",
        "storage-failed",
        "discarded",
        "waiting",
        "restore",
        "quorum-lost",
        "start-failed",
        "write-failed",
        "step",
    }
)
"""An event of these kinds that differs only by numbers is recorded once in ``REPEAT_S``, unless service resumes."""


class Recorder:
    """Numbers the events, and keeps them in memory while the disk is full."""

    def __init__(self, node: str, path: str, boot: str) -> None:
        self.node, self.path, self.boot, self.alive = node, path, boot, Path(path).with_name("alive")
        self.recent = deque(read_recent(path, FILE_BYTES), maxlen=REMEMBERED)
        self.unsaved: deque[NodeEvent] = deque(maxlen=REMEMBERED)
        self.has_failed = False

    def note_boot(self, booted_at: float) -> bool:
        """Return whether the node has booted since the last run. Record that boot, and a missing shutdown."""
        last_boot, _, ending = read_text(str(self.alive)).partition(" ")
        if last_boot in {"", self.boot}:
            return False
        if not ending:
            text = f"{self.node} has stopped without a shutdown: a power loss, a reset or a kernel crash"
            since = min(self.alive.stat().st_mtime, booted_at - 0.001)
            moment = min(since + ALIVE_S, booted_at - 0.001)
            self.add(NodeEvent(moment, self.node, "node-down", self.node, "", text, since=since))
        self.add_own(booted_at, "booted", f"{self.node} has booted")
        return True

    def add_own(self, moment: float, kind: str, text: str) -> None:
        """Add an event that is not in the journal."""
        self.add(NodeEvent(moment, self.node, kind, self.node, "", text))

    def add(self, event: NodeEvent) -> None:
        """Add an event unless the log has it."""
        if (
            self._is_repeated(event)
            or self._is_restated(event)
            or any(known[:6] == event[:6] for known in self.recent)
        ):
            return
        event = event._replace(number=max(int(1000 * event.time), self.recent[-1].number + 1 if self.recent else 0))
        self.recent.append(event)
        self.unsaved.append(event)

    def _is_restated(self, event: NodeEvent) -> bool:
        """Say whether the monitor has seen what the program that acted has already recorded, with its cause."""
        kinds = MODES if event.kind in MODES else {"promoted"}
        if event.program != "tuchanka-monitor" or event.kind not in kinds:
            return False
        changes = [known for known in self.recent if known.instance == event.instance and known.kind in kinds]
        # A start reads lines again, so later changes may be known. The monitor dates an event before its query.
        earlier = [known for known in changes if known.time <= event.time]
        return any(
            (known.kind, known.timeline) == (event.kind, event.timeline) and known.program != event.program
            for known in earlier[-1:] + [known for known in changes if known.time > event.time]
        )

    def _is_repeated(self, event: NodeEvent) -> bool:
        for known in reversed(self.recent) if event.kind in RECURRING else ():
            if known.kind in {"writable", "rejoined"} or abs(event.time - known.time) > REPEAT_S:
                break
            if known.kind == event.kind and NUMBERS.sub("", known.text) == NUMBERS.sub("", event.text):
                return True
        return False

    def save(self, ending: str = "") -> None:
        """Write the new events and a sign of life, which also makes the name of a new log durable."""
        try:
            if self.unsaved:
                append_events(self.path, self.unsaved)
                self.unsaved.clear()
            replace_text(str(self.alive), f"{self.boot} {ending}")
        except OSError as error:
            if not self.has_failed:
                sys.stderr.write(f"events are kept in memory until they can be written: {error}\n")
            self.has_failed = True
        else:
            self.has_failed = False


def follow_journal(recorder: Recorder, rules: list[EventRule], descriptor: int, postgres_uid: str) -> None:
    """Record the events that journalctl prints, until that program ends."""
    finder, rest, due = EventFinder(rules, recorder.node, postgres_uid), b"", 0.0
    while True:
        if recorder.unsaved or time.monotonic() >= due:  # a busy server logs far more often than that
            recorder.save()
            due = time.monotonic() + ALIVE_S
        if select.select([descriptor], [], [], max(due - time.monotonic(), 0))[0]:
            if not (part := os.read(descriptor, 1 << 20)):
                return
            *lines, rest = (rest + part).split(b"\n")
            for line in lines:
                for event in finder.read_line(line.decode(errors="replace")):
                    recorder.add(event)
        elif has_running_command(recorder.recent) and not is_paused():
            recorder.add_own(time.time(), "command-ended", "the command has ended")


def read_journal(recorder: Recorder, rules: list[EventRule], since: float, *options: str) -> None:
    """Run journalctl, and record its events."""
    reading, writing = os.pipe()
    with subprocess.Popen([*make_journal_command(rules, since), *options], stdout=writing) as journal:
        try:
            os.close(writing)
            follow_journal(recorder, rules, reading, str(pwd.getpwnam("postgres").pw_uid))
        finally:
            journal.kill()
            os.close(reading)


def main() -> int:
    """Run as root until systemd stops the unit, which also ends journalctl."""
    if Path(link_settings.SETTINGS).exists():
        from tuchanka.node.links.watch import start_link_watch  # noqa: PLC0415 - other nodes save its memory

        start_link_watch()
    settings, now = json.loads(Path(SETTINGS).read_bytes()), time.time()
    rules = [EventRule(*rule) for rule in settings["rules"]]
    recorder = Recorder(settings["node"], LOG, read_text("/proc/sys/kernel/random/boot_id").strip())
    since = min(recorder.alive.stat().st_mtime, now) if recorder.alive.exists() else now
    since, has_booted = max(since - OVERLAP_S, now - CATCH_UP_S), recorder.note_boot(now)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    try:
        if has_booted:
            # With --follow, journalctl 251 and later omits earlier boots, which may name the cause of a reset.
            read_journal(recorder, rules, since)
            since = now - OVERLAP_S
        read_journal(recorder, rules, since, "--follow", "--no-tail")
    finally:
        recorder.save("stopped")
    return 1
