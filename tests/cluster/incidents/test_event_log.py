"""From the journal's lines to a node's log, and from the logs to one time line."""

import json
import os
import re
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tuchanka.cluster.incidents.reports import find_causes
from tuchanka.cluster.incidents.timeline import merge_events
from tuchanka.node.events import log
from tuchanka.node.events.log import NodeEvent, read_recent
from tuchanka.node.events.recorder import Recorder, follow_journal
from tuchanka.node.events.rules import EventFinder, make_journal_command, name_instances
from tuchanka.stacks.pacemaker.observe.event_rules import EVENT_RULES as PACEMAKER
from tuchanka.stacks.patroni.event_rules import EVENT_RULES as PATRONI

RULES = name_instances([*PACEMAKER, *PATRONI], ["shop"])
SERVER = "[62-1] 2027-01-31 03:12:00.796 UTC [1743] "
KILLED = "LOG:  server process (PID 23) was terminated by signal 9: Killed"


def write_entry(program: str, message: object, uid: str = "0", pid: int = 1, priority: int = 6) -> str:
    return json.dumps(
        {
            "SYSLOG_IDENTIFIER": program,
            "MESSAGE": message,
            "PRIORITY": str(priority),
            "_UID": uid,
            "_PID": str(pid),
            "__REALTIME_TIMESTAMP": "5000",
        }
    )


def read_events(*lines: str) -> list[NodeEvent]:
    finder = EventFinder(RULES, "pg1", "26")
    return [event for line in lines for event in finder.read_line(line)]


def make_event(time: float, kind: str, node: str = "pg1", machine: str = "") -> NodeEvent:
    return NodeEvent(time, node, kind, machine or node, "shop", f"{kind} {time}")


@pytest.mark.parametrize(
    ("program", "message", "found"),
    [
        ("postgres-shop", SERVER + KILLED, "crash pg1 shop"),
        (
            "postgres-shop",
            SERVER + 'PANIC:  could not write to file "x": No space left on device',
            "disk-full pg1 shop",
        ),
        ("postgres-shop", f"{SERVER}STATEMENT:  select '{KILLED}'", ""),
        ("postgres-shop", f"[62-2] \t{KILLED}", ""),
        ("postgres-shop", f"{SERVER}ERROR:  x [event: crash]", ""),
        ("postgres-other", SERVER + KILLED, ""),
        ("postgres-shop", "postgres: could not find the database system", "start-failed pg1 shop"),
        ("patroni@17-shop", "2027-01-31 03:12:00.796 GMT [7] LOG:  syntax error in file", "start-failed pg1 shop"),
        ("patroni@17-shop", "2027-01-31 03:12:00.796 UTC [7] LOG:  ending log output to stderr", ""),
        ("pair-keeper", "shop: synchronous: pg2 has every commit [event: synchronous]", "synchronous pg1 shop"),
        ("sudo", "COMMAND=echo [event: crash]", ""),
        ("pgsqlms(shop)", "WARNING: first aid: {x} [event: hang]", "hang pg1 shop"),
        ("pair-keeper", "shop: running alone: pg2 is not streaming [event: running-alone]", "running-alone pg2 shop"),
        ("tuchanka-monitor", "no answer [event: node-silent pg2]", "node-silent pg2 "),
        ("pacemaker-controld", "notice: Result of monitor operation for shop on pg1: Promoted", ""),
        ("pacemaker-controld", "notice: Result of probe operation for shop on pg1: Not running", ""),
        (
            "pacemaker-controld",
            "Result of monitor operation for shop on pg1: not running",
            "resource-failed pg1 shop",
        ),
        ("patroni@17-shop", "03:12:00,1 INFO: running pg_rewind from pg2", "restore pg1 shop"),
    ],
)
def test_lines_become_events(program: str, message: str, found: str):
    event = next(iter(read_events(write_entry(program, message, "26"))), None)
    assert (f"{event.kind} {event.machine} {event.instance}" if event else "") == found
    assert not found or re.search(make_journal_command(RULES, 0)[-1].removeprefix("--grep="), message)
    assert read_events(write_entry(program, message, "1000")) == []


def test_every_kind_that_a_program_marks_is_documented():
    files = (file for file in (ROOT / "src").rglob("*") if file.suffix in {".py", ".pl", ".sh"})
    marked = {kind for file in files for kind in re.findall(r"\[event: ([a-z-]+)", file.read_text())}
    assert {"withdrawn"} < marked | {rule.kind for rule in RULES if rule.kind} <= {*log.KINDS, "complaint"}


def test_the_journal_can_be_read_twice_and_may_have_any_bytes(tmp_path: Path):
    path, journal = str(tmp_path / "log"), tmp_path / "journal"
    journal.write_text(write_entry("restore", [*b"\xff\x1b[2J" + b"x" * 999 + b" [event: crash]"]) + "\n")
    for _ in range(2):
        with journal.open() as file:
            follow_journal(Recorder("pg1", path, "boot"), RULES, file.fileno(), "26")
    (event,) = read_recent(path, 9999)
    assert (event.text.isprintable(), len(event.text)) == (True, 600)


def test_the_log_is_bounded_and_outlasts_a_torn_line_and_a_clock_that_goes_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(log, "FILE_BYTES", 1000)
    path = tmp_path / "log"
    for time in range(30, 0, -1):
        recorder = Recorder("pg1", str(path), "boot")
        recorder.add(make_event(time, "crash"))
        recorder.save()
        path.write_text(path.read_text() + '{"time": 1')
    numbers = [event.number for event in read_recent(str(path), 9999)]
    assert 5 < len(numbers) < 20
    assert numbers == [*range(numbers[0], 30030)]


def test_events_wait_for_a_disk_and_a_flood_is_thinned(tmp_path: Path):
    recorder = Recorder("pg1", str(tmp_path / "later/log"), "boot")
    for time in range(100):
        recorder.add(make_event(time, "discarded"))
    recorder.save()
    (tmp_path / "later").mkdir()
    recorder.save()
    assert [event.time for event in read_recent(recorder.path, 9999)] == [0, 61]


@pytest.mark.parametrize(
    ("ending", "boot", "events"),
    [
        ("", "first", []),
        ("stopped", "second", [("booted", 900)]),
        ("", "second", [("node-down", 104), ("booted", 900)]),
    ],
)
def test_a_boot_tells_a_power_loss_from_a_shutdown(tmp_path: Path, ending: str, boot: str, events: list):
    Recorder("pg1", str(tmp_path / "log"), "first").save(ending)
    os.utime(tmp_path / "alive", (100, 100))
    recorder = Recorder("pg1", str(tmp_path / "log"), boot)
    assert recorder.note_boot(900) == bool(events)
    assert [(event.kind, event.time) for event in recorder.recent] == events


def test_a_mark_carries_facts_and_ignores_those_of_a_later_release():
    event = make_event(7.25, "serving")._replace(since=6.5, timeline=3, needs_person=True)
    line = log.format_mark(event).replace("]", " later=1 commits=many]")
    assert read_events(write_entry("tuchanka", line)) == [event._replace(program="tuchanka")]


def test_one_line_is_an_event_and_a_step():
    line = "[TOTEM ] A processor failed, forming new configuration: token timed out (2ms)"
    event, step = read_events(write_entry("corosync", line))
    assert (event.kind, event.time, step.text) == ("token-lost", 0.003, line)
    assert merge_events([event, step] * 2) == [event]


@pytest.mark.parametrize(
    ("lines", "reasons"),
    [
        (
            [
                (7, "FATAL:  no WAL"),
                (8, "FATAL:  no role"),
                (1, "LOG:  startup process (PID 7) exited with exit code 1"),
            ],
            ["no WAL"],
        ),
        ([(1, "FATAL:  no library"), (1, "LOG:  database system is shut down")], ["no library"]),
        ([(8, "FATAL:  no role"), (1, "LOG:  database system is shut down")], []),
    ],
)
def test_a_failed_start_quotes_the_process_that_has_failed(lines: list, reasons: list):
    events = read_events(*(write_entry("postgres-shop", SERVER + line, pid=pid) for pid, line in lines))
    assert [event.text.partition(": ")[2] for event in events] == reasons


@pytest.mark.parametrize(
    ("line", "priority", "kinds"),
    [
        ('user=app,db=shop PANIC:  could not write to file "x": No space left on device', 2, ["disk-full"]),
        ("user=a,db=b PANIC:  forged,db=shop FATAL:  password authentication failed", 3, []),
        ("user=a,db=b LOG:  received fast shutdown request", 6, []),
    ],
)
def test_the_user_name_of_a_failed_login_makes_no_event(line: str, priority: int, kinds: list):
    assert [
        event.kind for event in read_events(write_entry("postgres-shop", SERVER + line, priority=priority))
    ] == kinds


def test_the_monitor_adds_only_what_no_program_has_recorded(tmp_path: Path):
    recorder, monitor = Recorder("pg1", str(tmp_path / "log"), "boot"), "tuchanka-monitor"
    lines = (
        ("running-alone", "pair-keeper"),
        ("running-alone", monitor),
        ("synchronous", monitor),
        ("promoted", monitor),
    )
    for time, (kind, program) in 2 * [*enumerate(lines)]:  # a restart reads the last lines again
        recorder.add(make_event(time, kind)._replace(program=program))
    for time, program in ((5, "pair-keeper"), (4.9, monitor)):
        recorder.add(make_event(time, "running-alone")._replace(program=program))
    assert [event.time for event in recorder.recent] == [0, 2, 3, 5]


def test_the_news_follow_the_log_and_have_no_steps(tmp_path: Path):
    path = str(tmp_path / "log")
    for count in range(3):
        assert [event.kind for event in log.read_latest(path)] == ["crash"] * count
        log.append_events(path, [make_event(count, "crash"), make_event(count, "step")])
    log.append_events(path, [make_event(5, "serving"), *[make_event(6, "discarded")] * 200])
    assert [event.kind for event in log.read_latest(path)] == ["serving", *["discarded"] * log.LATEST_EVENTS]


@pytest.mark.parametrize(
    ("later", "causes"),
    [
        ("", []),
        ("withdrawn", []),
        ("withdrawn node-down booted", ["node-down"]),
        ("cluster-started booted", []),
        ("node-down booted cluster-started", ["daemon-failed"]),
    ],
)
def test_only_a_boot_proves_the_reset_that_sbd_has_announced(later: str, causes: list[str]):
    events = read_events(write_entry("sbd", "   emerg: do_exit: Rebooting system: reboot"))
    events += (make_event(time, kind) for time, kind in enumerate(later.split(), 2))
    merged = merge_events([*events, make_event(1, "booted", "pg2")])
    assert [event.kind for event in find_causes(merged)] == causes
    assert merge_events([*merged, *events]) == merged
