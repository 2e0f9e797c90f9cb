"""What a client meets during each fault of a pair."""

import asyncio
import select
from collections.abc import Iterator
from contextlib import closing

import psycopg
import pytest
from psycopg import errors

from tuchanka import api
from tuchanka.api.lab_instance import find_real_fault
from tuchanka.trials.pair.proxy import can_drop_packets


@pytest.fixture(scope="module")
def pair() -> Iterator[api.Pair]:
    with api.start_pair(downtime_s=0.2) as started:
        yield started


@pytest.fixture
def old(pair: api.Pair) -> Iterator[psycopg.Connection]:
    """A connection from before the fault, which has committed the order 1."""
    timeouts = {"keepalives_idle": 1, "keepalives_interval": 1, "tcp_user_timeout": 1000}
    with closing(psycopg.connect(pair.url, autocommit=True, **timeouts)) as connection:
        connection.execute("DROP TABLE IF EXISTS orders; CREATE TABLE orders AS SELECT 1 AS id")
        yield connection


def list_orders(pair: api.Pair) -> list[int]:
    with psycopg.connect(pair.url) as connection:
        return [number for (number,) in connection.execute("SELECT id FROM orders ORDER BY id")]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "kind", "text"),
    [
        ("read-only", errors.ReadOnlySqlTransaction, "read-only"),
        ("switchover", errors.AdminShutdown, "administrator command"),
    ],
)
def test_an_old_connection_fails_and_nothing_is_lost(
    pair: api.Pair, old: psycopg.Connection, fault: str, kind: type[Exception], text: str
):
    outage = pair.failover(fault)
    with pytest.raises(kind, match=text):
        old.execute("INSERT INTO orders VALUES (2)")
    assert (outage.fault, outage.lost, list_orders(pair)) == (fault, 0, [1])
    assert outage.seconds > 0


@pytest.mark.slow
def test_only_timeouts_end_a_silent_connection(pair: api.Pair, old: psycopg.Connection):
    if not can_drop_packets():
        pytest.skip("this kernel answers the keepalives")
    with closing(psycopg.connect(pair.url)) as without_timeouts:
        assert pair.failover("silent").lost == 0
        without_timeouts.pgconn.send_query(b"SELECT 1")
        with pytest.raises(psycopg.OperationalError):
            old.execute("INSERT INTO orders VALUES (2)")
        assert select.select([without_timeouts], [], [], 0)[0] == []
    assert list_orders(pair) == [1]


@pytest.mark.slow
@pytest.mark.long
def test_a_system_that_cannot_drop_packets_hangs_too_and_says_so(pair: api.Pair, monkeypatch: pytest.MonkeyPatch):
    for module in ("proxy", "faults"):
        monkeypatch.setattr(f"tuchanka.trials.pair.{module}.can_drop_packets", lambda: False)
    with closing(psycopg.connect(pair.url)) as connection:
        with pytest.warns(RuntimeWarning, match="answers TCP keepalives"):
            assert pair.failover("silent").seconds > 0
        connection.pgconn.send_query(b"SELECT 1")
        assert select.select([connection], [], [], 0.5)[0] == []


@pytest.mark.slow
def test_the_commits_of_the_action_are_lost_also_in_an_event_loop(pair: api.Pair, old: psycopg.Connection):
    async def place_order() -> None:
        old.execute("INSERT INTO orders VALUES (2)")

    outage = asyncio.run(pair.failover_async("lose-commits", during=place_order))
    assert 0 < outage.lost < outage.acknowledged
    assert list_orders(pair) == [1]


@pytest.mark.slow
def test_an_action_without_a_commit_is_an_error_and_leaves_the_pair_working(pair: api.Pair, old: psycopg.Connection):
    with pytest.raises(api.TuchankaError, match="committed no write"):
        pair.failover("commit-unanswered", during=lambda: old.execute("SELECT 1"))
    old.execute("INSERT INTO orders VALUES (2)")


@pytest.mark.slow
def test_the_port_needs_the_password_and_bad_arguments_are_refused(pair: api.Pair):
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        psycopg.connect(pair.url, password="wrong")
    with pytest.raises(api.InputError, match="choose from: crash"):
        pair.failover("power-off")
    with pytest.raises(api.InputError, match="failover_async"):
        pair.failover(during=asyncio.sleep)


def test_a_lab_has_the_real_faults_of_a_primary():
    assert [find_real_fault(name).name for name in ("silent", "unlink")] == ["power-off", "unlink"]
    for name in ("read-only", "site-power-off", "unknown"):
        with pytest.raises(api.InputError):
            find_real_fault(name)
