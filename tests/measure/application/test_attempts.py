"""What an application prints, and what it doesn't print, becomes attempts, and these become outages."""

from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tuchanka.measure.analysis.advice import find_advice
from tuchanka.measure.analysis.application import ApplicationWatch
from tuchanka.measure.application.attempts import LONGEST_ERROR, AttemptRecorder, find_error
from tuchanka.measure.application.transcript import Transcript
from tuchanka.measure.events.drill import Attempt
from tuchanka.measure.events.history import from_json, to_json


def record(lines: Iterable[tuple[int, str]], end: int) -> list[Attempt]:
    """Play a client's lines, whose times are in tenths of a second."""
    attempts: list[Attempt] = []
    recorder, printed = AttemptRecorder("shop", attempts.append, 0.0, "hush"), dict(lines)
    for tenth in range(end):
        if tenth in printed:
            recorder.add_line(tenth / 10, printed[tenth])
        recorder.check_silence(tenth / 10)
    recorder.close(end / 10)
    return attempts


def outages(lines: Iterable[tuple[int, str]], end: int) -> list[float | None]:
    watch = ApplicationWatch()
    for attempt in record(lines, end):
        watch.feed(attempt)
    every = [*watch.outages, *filter(None, [watch.current])]
    return [None if outage.over is None else round(outage.over - outage.began, 1) for outage in every]


def prints(line: str, begin: int, end: int, step: int = 1) -> list[tuple[int, str]]:
    return [(tenth, line) for tenth in range(begin, end, step)]


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (prints("ok", 0, 300), []),
        (prints("ok", 0, 300, 50), []),
        (prints("fail no table", 0, 50) + prints("OK 1", 50, 300), []),
        (prints("ok", 0, 300) + prints("fail", 50, 73), [2.3]),
        (prints("ok", 0, 300) + prints("fail", 50, 60) + prints("fail", 200, 205), [1.0, 0.5]),
        (prints("ok", 0, 50) + prints("ok", 200, 300), [15.0]),
        (prints("ok", 0, 50), [None]),
        (prints("ok", 0, 50) + prints("failed: read-only", 50, 300), [None]),
        (prints("ok", 0, 300) + prints("fail", 50, 299, 4), [None]),
        (prints("okhttp starts", 0, 300), [None]),
    ],
    ids=[
        "steady",
        "a slow pace",
        "a bad start",
        "back",
        "twice",
        "a hang",
        "a hang for good",
        "stays away",
        "a quarter of the pool stays away",
        "no attempt",
    ],
)
def test_the_outages_of_a_client(lines: list[tuple[int, str]], expected: list[float | None]):
    assert outages(lines, 300) == expected


def test_a_client_that_becomes_slower_has_recovered():
    (outage,) = outages(prints("ok", 0, 50) + prints("ok", 80, 600, 30), 600)
    assert outage is not None


def test_a_fast_client_is_sampled():
    attempts: list[Attempt] = []
    recorder = AttemptRecorder("shop", attempts.append, 0.0)
    for step in range(10_000):
        recorder.add_line(step / 10_000, "fail" if step % 2 else "ok")
    assert len(attempts) <= 42


def test_an_error_has_no_password_and_no_escapes():
    attempts = record([(0, "ok"), (1, "\x1b[31mfail\x1b[0m: hush postgresql://app:other@pg1/shop\x07")], 2)
    assert attempts[-1].error == "* postgresql://app:*@pg1/shop"


@given(st.text() | st.text().map("fail {}".format))
def test_any_line_gives_an_event_that_a_history_can_hold(line: str):
    for attempt in record([(0, "ok"), (1, line)], 2):
        assert from_json(to_json(attempt)) == attempt
        assert len(attempt.error) <= LONGEST_ERROR
        assert "\x1b" not in attempt.error


def test_a_transcript_has_every_key_and_a_bounded_log_without_secrets():
    transcript = Transcript(keeps_keys=True)
    for line in [*(f"ok {key} in 3 ms" for key in range(2000)), *["x" * 400] * 600, "okay hush password: other"]:
        transcript.add_line(0.0, line)
    lines = [line for _, line in transcript.list_lines("hush")]
    assert [*transcript.keys] == [*map(str, range(2000))]
    assert lines[:2] == ["ok 0 in 3 ms", "ok 1999 in 3 ms  [2,000 ok lines in a row]"]
    assert (len(lines), len(lines[2]), lines[200], lines[-1]) == (
        501,
        300,
        "[103 lines omitted]",
        "okay * password: *",
    )


def test_the_error_of_a_traceback_is_not_its_last_line():
    lines = ["Traceback:", "psycopg.OperationalError: connection refused", "\tIs the server running?", ""]
    assert find_error(lines) == lines[1]


@pytest.mark.parametrize(
    ("error", "setting"),
    [
        ("cannot execute INSERT in a read-only transaction", "25006"),
        ("no attempt has ended", "tcp_user_timeout"),
        ("the connection is closed", "pool_pre_ping"),
        ("This connection has been closed.", "pool_pre_ping"),
        ('duplicate key value violates unique constraint "orders_pkey"', "ON CONFLICT"),
        ("the client ended with status 1: Error: Connection terminated unexpectedly", "listener"),
    ],
)
def test_a_well_known_error_has_its_advice(error: str, setting: str):
    (advice,) = find_advice([error, "division by zero", error])
    assert setting in advice


@pytest.mark.parametrize(
    ("lines", "error"),
    [
        (["Error: old", "ok", "done"], "done"),
        (["Error: old", "fail refused", "Is the server running?"], "refused"),
        (["OSError: first", "psycopg.errors.AdminShutdown: ended", "bye"], "psycopg.errors.AdminShutdown: ended"),
        (["ERROR: lost", "AssertionError [ERR_ASSERTION]: ended", "}"], "AssertionError [ERR_ASSERTION]: ended"),
        (["ERROR: read-only", "fail"], "ERROR: read-only"),
    ],
)
def test_an_exit_is_explained_by_the_last_error(lines: list[str], error: str):
    recorder = AttemptRecorder("shop", lambda _: None, 0.0)
    for line in lines:
        recorder.add_line(0.0, line)
    assert recorder.explain_exit("") == error
