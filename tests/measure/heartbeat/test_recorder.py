"""The recorder as a process, against a real PostgreSQL that is frozen, killed and restarted.

What it does next is done when its own events say that it has come so far: on a busy machine that takes longer.
"""

import os
import pickle
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import PASSWORD, USER, Server, binaries, created
from tests.patience import HANGS_S, until
from tuchanka.measure.events.history import read_history
from tuchanka.measure.events.kinds import Clock, Event, Read, RecorderLate, RoleProbe, Streaming, Write
from tuchanka.measure.heartbeat.config import Config, InstanceConfig, Probe, Reader

PROGRAMS = binaries()
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        PROGRAMS is None, reason="no PostgreSQL server programs (or, as root, no user postgres) on this host"
    ),
]
DEADLINE_S = 1.0
PATIENT_S = 60.0
"""The deadline of a beat for a server that answers."""
# Waits until a beat waits for the lock, and ends the backends of all that do.
END_A_WAITING_BEAT = """
DO $$
DECLARE ended integer := 0;
BEGIN
    FOR round IN 1..10000 LOOP
        PERFORM pg_stat_clear_snapshot();
        SELECT count(pg_terminate_backend(pid)) INTO ended FROM pg_stat_activity
            WHERE pid <> pg_backend_pid() AND query ~ 'INSERT|EXECUTE.*,' AND wait_event_type = 'Lock';
        EXIT WHEN ended > 0;
        PERFORM pg_sleep(0.02);
    END LOOP;
END $$"""
# Waits until a beat waits for a synchronous standby, and cancels the wait of all that do.
CANCEL_A_WAITING_BEAT = END_A_WAITING_BEAT.replace("pg_terminate_backend", "pg_cancel_backend").replace(
    "wait_event_type = 'Lock'", "wait_event = 'SyncRep'"
)


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    assert PROGRAMS is not None
    with created(PROGRAMS) as one:
        yield one


class Recorder:
    """A recorder process whose output goes to a file, so that it never waits for us."""

    def __init__(self, folder: Path, config: Config) -> None:
        self.out = folder / "events"
        with self.out.open("wb") as out:
            self.process = subprocess.Popen(
                [sys.executable, "-W", "error", "-m", "tuchanka.measure.heartbeat"],
                stdin=subprocess.PIPE,
                stdout=out,
                stderr=subprocess.PIPE,
            )
        assert self.process.stdin is not None
        self.process.stdin.write(pickle.dumps(config))
        self.process.stdin.flush()

    def events(self) -> list[Event]:
        return list(read_history(self.out.read_text().splitlines(keepends=True)))

    def until(self, done: Callable[[list[Event]], object]) -> None:
        """Wait until its events are so."""
        until(lambda: done(self.events()) or self.process.poll() is not None, "what the recorder was to meet")

    def end(self) -> None:
        """Tell it to end, and wait for that."""
        self.process.send_signal(signal.SIGTERM)
        self.wait()

    def wait(self) -> None:
        """Wait for a clean end: status 0 and not a word (a warning, a task never awaited) on standard error."""
        status = self.process.wait(timeout=HANGS_S)
        assert self.process.stdin is not None
        assert self.process.stderr is not None
        self.process.stdin.close()
        with self.process.stderr as stderr:
            assert (status, stderr.read()) == (0, b"")


Start = Callable[[Config], Recorder]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    started: list[Recorder] = []

    def one(config: Config) -> Recorder:
        started.append(Recorder(tmp_path, config))
        return started[-1]

    yield one
    for recorder in started:
        if recorder.process.poll() is None:
            recorder.process.kill()
            recorder.process.wait(timeout=HANGS_S)
        for pipe in (recorder.process.stdin, recorder.process.stderr):
            if pipe is not None:
                pipe.close()


def config(
    server: Server,
    run: str,
    duration_s: float | None = None,
    *,
    password: str = PASSWORD,
    deadline_s: float = PATIENT_S,
) -> Config:
    instance = InstanceConfig(
        name="krogan2",
        port=server.port,
        database="heartbeat",
        user=USER,
        password=password,
        primary="127.0.0.1",
        readers=(Reader("krogan2s1", "127.0.0.1"),),
        probes=(Probe("tuchanka2a", "127.0.0.1"),),
    )
    return Config(run=run, instances=(instance,), duration_s=duration_s, deadline_s=deadline_s)


def writes(events: list[Event]) -> list[Write]:
    return sorted((event for event in events if isinstance(event, Write)), key=lambda write: write.seq)


def acknowledged(events: list[Event]) -> list[Write]:
    return [write for write in writes(events) if write.outcome == "acknowledged"]


def check_beats(events: list[Event]) -> None:
    """What holds whatever the server does: each beat has ended. When is not said: deadlines leave out a busy host."""
    beats = writes(events)
    assert [write.seq for write in beats] == list(range(1, len(beats) + 1))
    assert beats


def test_beats_of_a_healthy_server(server: Server, start: Start) -> None:
    recorder = start(config(server, "healthy"))
    recorder.until(lambda events: len(acknowledged(events)) >= 15)
    process = Path(f"/proc/{recorder.process.pid}")
    assert PASSWORD.encode() not in (process / "cmdline").read_bytes() + (process / "environ").read_bytes()
    recorder.end()
    events = recorder.events()
    check_beats(events)
    assert isinstance(events[0], Clock)
    assert {write.outcome for write in writes(events)} == {"acknowledged"}
    reads = [event for event in events if isinstance(event, Read)]
    assert all(read.ok for read in reads)
    assert reads[-1].seq > 1
    assert all(read.age >= 0 for read in reads if read.seq)
    assert {event.role for event in events if isinstance(event, RoleProbe)} == {"primary"}
    assert next(event.standbys for event in events if isinstance(event, Streaming)) == {}
    assert server.found("healthy") == {write.seq for write in writes(events)}
    assert PASSWORD not in recorder.out.read_text()


def test_a_frozen_server_costs_answers_but_no_beat(server: Server, start: Start) -> None:
    recorder = start(config(server, "frozen", deadline_s=DEADLINE_S))
    recorder.until(acknowledged)
    server.freeze()
    frozen = time.monotonic()

    def unanswered(events: list[Event]) -> bool:
        outcomes = [write.outcome for write in writes(events) if write.t > frozen]
        roles = {event.role for event in events if isinstance(event, RoleProbe) and event.due > frozen}
        return {"indeterminate", "refused"} <= {*outcomes} and len(outcomes) >= 10 and "unreachable" in roles

    # An idle connection takes the first beat, which was sent and never answered, if none was under way; the others
    # can't even connect.
    try:
        recorder.until(unanswered)
        thawed = time.monotonic()
    finally:
        server.thaw()
    recorder.until(lambda events: any(write.due > thawed for write in acknowledged(events)))
    recorder.until(lambda events: [one.role for one in events if isinstance(one, RoleProbe)][-1] == "primary")
    recorder.end()
    events = recorder.events()
    check_beats(events)
    assert not [write for write in acknowledged(events) if write.due > frozen and write.t < thawed]
    dues = [write.due for write in writes(events)]
    late = any(isinstance(event, RecorderLate) for event in events)
    assert late or max(later - earlier for earlier, later in pairwise(dues)) < 1.0
    refused = {write.seq for write in writes(events) if write.outcome == "refused"}
    assert {write.seq for write in acknowledged(events)} <= server.found("frozen")
    assert not refused & server.found("frozen")
    probes = [event for event in events if isinstance(event, RoleProbe)]
    assert {probe.role for probe in probes if probe.due > frozen and probe.t < thawed} == {"unreachable"}


def test_a_killed_server_is_written_to_again(server: Server, start: Start) -> None:
    recorder = start(config(server, "killed"))
    recorder.until(acknowledged)
    server.crash()
    recorder.until(lambda events: [write.outcome for write in writes(events)].count("refused") >= 3)
    server.start()
    started = time.monotonic()
    recorder.until(lambda events: any(write.due > started for write in acknowledged(events)))
    recorder.process.send_signal(signal.SIGINT)
    recorder.wait()
    events = recorder.events()
    check_beats(events)
    # fsync is off, but the operating system did not crash: nothing acknowledged may be missing.
    assert {write.seq for write in acknowledged(events)} <= server.found("killed")
    assert all(write.error for write in writes(events) if write.outcome != "acknowledged")


def test_a_server_that_shuts_down_while_a_beat_waits_leaves_it_indeterminate(server: Server, start: Start) -> None:
    recorder = start(config(server, "locked"))
    recorder.until(acknowledged)

    def hit(events: list[Event]) -> list[Write]:
        return [write for write in writes(events) if "terminating connection" in write.error]

    # A lock makes the beat wait; ending its backend is what a fast shutdown does to it.
    server.sql("BEGIN", "LOCK TABLE beat", END_A_WAITING_BEAT, "COMMIT")
    recorder.until(hit)
    recorder.end()
    # A beat on a new connection was still being prepared: its INSERT was never sent.
    found = {(write.error.startswith("127.0.0.1"), write.outcome) for write in hit(recorder.events())}
    assert found
    assert found <= {(False, "indeterminate"), (True, "refused")}


def test_an_acknowledgement_that_comes_with_a_warning_is_an_outcome_of_its_own(server: Server, start: Start) -> None:
    """A beat waits for a synchronous standby, of which there is none, until somebody cancels the wait."""
    recorder = start(config(server, "warned"))
    recorder.until(acknowledged)

    def warned(events: list[Event]) -> list[Write]:
        return [write for write in writes(events) if write.outcome == "warned"]

    try:
        server.sql("ALTER SYSTEM SET synchronous_standby_names = 'nobody'")
        server.sql("SELECT pg_reload_conf()")
        server.sql(CANCEL_A_WAITING_BEAT)
    finally:
        server.sql("ALTER SYSTEM RESET synchronous_standby_names")
        server.sql("SELECT pg_reload_conf()")
    # The next beat on the same connection is not warned of.
    recorder.until(lambda events: warned(events) and acknowledged(events)[-1].seq > warned(events)[-1].seq)
    recorder.end()
    events = recorder.events()
    check_beats(events)
    assert warned(events)
    assert all("canceling wait for synchronous replication" in write.error for write in warned(events))
    assert all("might not have been replicated" in write.error for write in warned(events))
    # It is there, on the primary.
    assert {write.seq for write in warned(events)} <= server.found("warned")


def test_a_read_says_which_connection_it_was_read_from(server: Server, start: Start) -> None:
    def numbers(events: list[Event]) -> list[int | None]:
        return [event.connection for event in events if isinstance(event, Read) and event.ok]

    recorder = start(config(server, "numbered"))
    recorder.until(numbers)
    server.crash()
    before = set(numbers(recorder.events()))
    server.start()
    # The crash ended that connection.
    recorder.until(lambda events: numbers(events)[-1] not in before)
    recorder.end()
    events = recorder.events()
    assert None not in numbers(events)
    reads = [event for event in events if isinstance(event, Read)]
    assert all(read.connection is None for read in reads if read.error.startswith("127.0.0.1"))


def test_what_the_shell_tells_libpq_is_not_meant(
    server: Server, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PGSERVICE", "production")
    monkeypatch.setenv("PGOPTIONS", "-c default_transaction_read_only=on")
    recorder = start(config(server, "shell", 0.2))
    recorder.wait()
    assert {write.outcome for write in writes(recorder.events())} == {"acknowledged"}


def test_wrong_password_is_refused_and_never_shown(server: Server, start: Start) -> None:
    recorder = start(config(server, "wrong", 0.5, password="secret-and-wrong"))
    recorder.wait()
    assert {write.outcome for write in writes(recorder.events())} == {"refused"}
    assert "secret-and-wrong" not in recorder.out.read_text()


def test_a_missing_table_is_refused(server: Server, start: Start) -> None:
    server.sql("ALTER TABLE beat RENAME TO gone")
    try:
        recorder = start(config(server, "missing", 0.5))
        recorder.wait()
    finally:
        server.sql("ALTER TABLE gone RENAME TO beat")
    assert {write.outcome for write in writes(recorder.events())} == {"refused"}


@pytest.mark.parametrize("frozen", [False, True])
def test_end_of_input_ends_it(server: Server, start: Start, frozen: bool) -> None:
    recorder = start(config(server, f"eof-{frozen}", deadline_s=DEADLINE_S))
    recorder.until(writes)
    if frozen:
        server.freeze()
    try:
        assert recorder.process.stdin is not None
        recorder.process.stdin.close()
        recorder.wait()
    finally:
        server.thaw()
    check_beats(recorder.events())


def test_a_broken_pipe_ends_it(server: Server) -> None:
    process = subprocess.Popen(
        [sys.executable, "-W", "error", "-m", "tuchanka.measure.heartbeat"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    with process:
        assert process.stdin is not None
        assert process.stdout is not None
        assert process.stderr is not None
        process.stdin.write(pickle.dumps(config(server, "pipe")))
        process.stdin.flush()
        assert process.stdout.readline()
        process.stdout.close()
        assert process.wait(timeout=HANGS_S) == 0
        assert process.stderr.read() == b""


def test_a_reader_that_pauses_does_not_stop_the_beats(server: Server) -> None:
    read_end, write_end = os.pipe()
    with os.fdopen(read_end, "rb") as reader:
        process = subprocess.Popen(
            [sys.executable, "-m", "tuchanka.measure.heartbeat"], stdin=subprocess.PIPE, stdout=write_end
        )
        os.close(write_end)
        with process:
            assert process.stdin is not None
            fast = replace(config(server, "paused", 2.5), rate=100.0)  # fills the pipe in less than two seconds
            process.stdin.write(pickle.dumps(fast))
            process.stdin.flush()
            time.sleep(2.2)
            lines = reader.read().decode().splitlines(keepends=True)
            assert process.wait(timeout=HANGS_S) == 0
    events = list(read_history(lines))
    dues = [write.due for write in writes(events)]
    late = any(isinstance(event, RecorderLate) for event in events)
    assert late or max(later - earlier for earlier, later in pairwise(dues)) < 1.0
