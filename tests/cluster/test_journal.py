"""Which lines ``logs`` asks for, and which it prints."""

import json
import re

from tuchanka.cluster.journal import filter_messages, parse_lines, render_command


def make_entry(message: object, pid: int = 7, program: str = "postgres-shop", priority: int = 4) -> bytes:
    fields = {"MESSAGE": message, "_PID": str(pid), "SYSLOG_IDENTIFIER": program, "PRIORITY": str(priority)}
    return json.dumps(fields | {"__REALTIME_TIMESTAMP": "1500000"}).encode()


def select(pattern: str, *entries: bytes) -> list[str]:
    return [line.text for line in filter_messages(parse_lines(entries), re.compile(pattern))]


def test_a_match_brings_its_whole_message_although_processes_interleave():
    entries = (
        make_entry("[5-1] 2027-01-09 21:22:54.640 UTC [7] ERROR:  deadlock detected"),
        make_entry("[5-1] ERROR:  other", pid=8),
        make_entry("[5-2] STATEMENT:  update orders"),
        make_entry("[5-3] \tset paid = true"),
        make_entry("[6] LOG:  disconnection"),
    )
    whole = ["ERROR:  deadlock detected", "STATEMENT:  update orders", "\tset paid = true"]
    assert select("deadlock", *entries) == select("orders", *entries) == select("paid", *entries) == whole
    assert select("8", *entries) == ["ERROR:  other"]
    assert len(select("", *entries)) == len(entries)


def test_other_programs_have_a_message_in_each_line_and_sudo_is_left_out():
    programs = (("[1] fenced", "pacemaker"), ("[1] started", "pacemaker"), ("fenced", "sudo"))
    assert select("fenced", *(make_entry(text, program=program) for text, program in programs)) == ["[1] fenced"]


def test_a_line_that_is_not_text_is_kept():
    assert select("", make_entry([*b"caf\xe9"]), make_entry(None)) == ["caf\ufffd", ""]


def test_an_error_of_postgresql_has_the_priority_of_another_programs_warning():
    entries = make_entry("x"), make_entry("x", program="corosync")
    assert [line.level for line in parse_lines(entries)] == ["error", "warning"]
    command = render_command(["shop"], is_whole_machine=True, since=None, level="error", follow=False)
    priorities = [f"PRIORITY={priority}" for priority in range(5)]
    assert command[5:] == ["SYSLOG_IDENTIFIER=postgres-shop", *priorities, "+", *priorities[:4]]
