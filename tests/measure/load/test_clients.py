"""The load's process against a real PostgreSQL that is restarted meanwhile."""

import json
import pickle
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import PASSWORD, USER, Server, binaries, created
from tests.patience import HANGS_S, until
from tuchanka.measure.events.history import read_history
from tuchanka.measure.events.kinds import LoadServed
from tuchanka.measure.load.config import Config, Load
from tuchanka.measure.load.schema import DATABASE, DROP, FOUND, create, tables
from tuchanka.measure.ranges import numbers_in

PROGRAMS = binaries()
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        PROGRAMS is None, reason="no PostgreSQL server programs (or, as root, no user postgres) on this host"
    ),
]
LOAD = Load(100, 3)


@pytest.fixture
def server() -> Iterator[Server]:
    assert PROGRAMS is not None
    with created(PROGRAMS) as one:
        yield one


def run(server: Server, statements: str, database: str) -> None:
    server.sql(*filter(None, map(str.strip, statements.split(";\n"))), database=database)


def parts(file: Path) -> list[LoadServed]:
    with file.open(encoding="utf-8") as lines:
        return [one for one in read_history(lines) if isinstance(one, LoadServed)]


def wait_for(file: Path, enough: Callable[[list[LoadServed]], bool]) -> None:
    until(lambda: enough(parts(file)), "enough transactions")


def test_every_acknowledged_transaction_is_there_after_a_crash(server: Server, tmp_path: Path) -> None:
    run(server, create(LOAD, USER), "postgres")
    run(server, tables(USER), DATABASE)
    out = tmp_path / "events"
    config = Config(LOAD, "krogan2", "127.0.0.1", server.port, USER, PASSWORD)
    with out.open("wb") as events:
        process = subprocess.Popen(
            [sys.executable, "-W", "error", "-m", "tuchanka.measure.load"], stdin=subprocess.PIPE, stdout=events
        )
    try:
        assert process.stdin is not None
        process.stdin.write(pickle.dumps(config))
        process.stdin.flush()
        wait_for(out, lambda found: any(one.acknowledged for one in found))
        server.crash()
        wait_for(out, lambda found: any(one.refused for one in found))
        server.start()
        restarted = time.monotonic()
        wait_for(out, lambda found: any(one.acknowledged for one in found if one.due > restarted))
        process.stdin.close()
        assert process.wait(timeout=HANGS_S) == 0
    finally:
        process.kill()
        process.wait(timeout=HANGS_S)

    found = parts(out)
    there = numbers_in(server.sql(FOUND, database=DATABASE))
    acknowledged = numbers_in(pair for one in found for pair in one.acknowledged)
    refused = numbers_in(pair for one in found for pair in one.refused)
    unsure = numbers_in(pair for one in found for pair in one.indeterminate)
    assert acknowledged <= there <= acknowledged | unsure
    # Every transaction has one outcome.
    numbers = [*acknowledged, *refused, *unsure]
    assert sorted(numbers) == list(range(1, len(numbers) + 1))
    assert max(wait for one in found for wait, _ in one.waits) > 0.2  # the restart
    assert PASSWORD not in json.dumps([one.values() for one in found])
    run(server, DROP, "postgres")
    assert server.sql("SELECT 1 FROM pg_database WHERE datname = 'load'", database="postgres") == []
