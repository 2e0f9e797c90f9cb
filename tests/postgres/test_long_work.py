"""Long work on a real machine ends when its processes stop working, and not before."""

import asyncio
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from tests import clock
from tests.measure.heartbeat.server import Server, binaries, created
from tests.patience import HANGS_S, until
from tests.postgres.recording import RecordingNode
from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.runner import Completed
from tuchanka.node.postgres.long_work import PROGRAM, PYTHON, Meter, run_long
from tuchanka.node.postgres.this_machine import ThisMachine

HERE = ThisMachine("here")
PROGRAMS = binaries()


@pytest.fixture(autouse=True)
def frequent_measurements(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tuchanka.base.waiting.LOOK_EVERY_S", 0.05)
    monkeypatch.setattr("tuchanka.node.postgres.long_work.MEASURE_EVERY_S", 0)


@pytest.fixture
def server() -> Iterator[Server]:
    if PROGRAMS is None:
        pytest.skip("no PostgreSQL server programs on this host")
    with created(PROGRAMS) as one:
        yield one


def measure(*selection: str) -> dict[str, int]:
    shown = subprocess.run([*PYTHON, *selection], input=PROGRAM, text=True, capture_output=True, check=True)
    assert not shown.stderr
    return {name: int(steps) for name, steps in map(str.split, shown.stdout.splitlines())}


def test_work_stays_counted_after_its_process_has_ended():
    meter = Meter(HERE)
    assert meter.count_steps("7 0\n8\n") == 0
    assert meter.count_steps("7 3\n9 2") == meter.count_steps("7 1") == meter.count_steps("") == 5


@pytest.mark.slow
def test_the_work_of_a_child_is_seen_and_a_command_that_only_waits_is_killed(monkeypatch: pytest.MonkeyPatch):
    counts = []
    count_steps = Meter.count_steps
    monkeypatch.setattr(Meter, "count_steps", lambda *told: counts.append(count_steps(*told)) or counts[-1])
    works_then_waits = ["sh", "-c", "head -c 50000000 /dev/zero > /dev/null; sleep 1000"]

    async def run_until_it_has_worked() -> None:
        running = asyncio.create_task(run_long(HERE, works_then_waits, what="the copy"))
        while not (counts and counts[-1] > 90):  # noqa: ASYNC110 - the meter has no event
            await asyncio.sleep(0.01)
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)

    asyncio.run(asyncio.wait_for(run_until_it_has_worked(), HANGS_S))
    with pytest.raises(DeadlineExceeded, match=r"here: the copy made no progress for 0\.2 s"):
        asyncio.run(run_long(HERE, ["sleep", "1000"], what="the copy", still_s=0.2))


@pytest.mark.slow
def test_a_server_counts_while_it_stops_and_not_while_it_serves(server: Server):
    """The work of clients must not prolong the wait for a stop that has never begun."""
    assert server.process is not None
    server.sql("create table big as select generate_series(1, 200000)", "checkpoint", database="postgres")
    assert measure(f"server={server.data}") == {}
    question = "select pid from pg_stat_activity where backend_type = 'checkpointer'"
    checkpointer = int(server.sql(question, database="postgres")[0][0])
    os.kill(checkpointer, signal.SIGSTOP)
    try:
        os.kill(server.process.pid, signal.SIGINT)
        until(lambda: sum(measure(f"server={server.data}").values()) >= 5, "the checkpointer's megabytes")
    finally:
        os.kill(checkpointer, signal.SIGCONT)


def test_a_meter_asks_rarely_and_only_for_what_it_was_told_to_count(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("tuchanka.node.postgres.long_work.MEASURE_EVERY_S", 5)
    node = RecordingNode({"python3": "7 3\n"})

    async def measure_twice() -> list[int]:
        meter = Meter(node, servers=["/data"])
        early = await meter.measure()
        await asyncio.sleep(6)
        return [early, await meter.measure()]

    assert clock.run(measure_twice()) == [0, 3]
    assert [command.rpartition("python3 ")[2] for command in node.provider.commands()] == ["server=/data"]


@pytest.mark.parametrize(("port", "words"), [(None, {"mark="}), (5432, {"mark=", "PGAPPNAME=", "pid=77"})])
def test_the_sessions_of_a_command_count_as_its_work(
    monkeypatch: pytest.MonkeyPatch, port: int | None, words: set[str]
):
    node = RecordingNode({"pg_stat_activity": "77\n"})
    run = node.run

    async def run_slowly(argv: list[str], **options: Any) -> Completed:
        await asyncio.sleep(1 if "vacuumdb" in argv else 0)
        return await run(argv, **options)

    monkeypatch.setattr(node, "run", run_slowly)
    clock.run(run_long(node, ["vacuumdb"], what="the vacuum", port=port))
    assert set(re.findall(r"mark=|PGAPPNAME=|pid=\d+", " ".join(node.provider.commands()))) == words
