"""What a client meets during each fault of a pair."""

import asyncio
import math
import select
from collections.abc import Iterator
from contextlib import ExitStack, closing

import psycopg
import pytest
from psycopg import errors

from tests.patience import HANGS_S
from tuchanka import api
from tuchanka.api.lab_instance import find_real_fault, judge_outage
from tuchanka.measure.client.beat import Tick
from tuchanka.measure.session.session import Session
from tuchanka.trials.pair.faults import fail_over
from tuchanka.trials.pair.proxy import can_drop_packets


@pytest.fixture(scope="module")
def pair() -> Iterator[api.Pair]:
    with api.start_pair(downtime_s=0.2) as started:
        yield started
        psycopg.connect(started.url).close()  # the last test may not have used the new primary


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


@pytest.mark.slow
def test_a_session_continues_on_a_real_standby_unless_it_holds_a_lock(pair: api.Pair, old: psycopg.Connection):
    question = "SELECT pg_is_in_recovery(), current_setting('search_path'), current_user, 'é', %s + 1"
    old.execute("SET search_path = shop; SET ROLE pg_monitor; SET app.tenant = '7'")
    assert old.execute(question, [1], prepare=True).fetchone() == (False, "shop", "pg_monitor", "é", 2)
    with closing(psycopg.connect(pair.url, autocommit=True)) as leader:
        leader.execute("SELECT pg_advisory_lock(1)")
        pair.failover("read-only")
        assert old.execute(question, [1], prepare=True).fetchone() == (True, "shop", "pg_monitor", "é", 2)
        assert old.execute("SHOW app.tenant").fetchone() == ("7",)
        with pytest.raises(errors.AdminShutdown):
            leader.execute("SELECT 1")


@pytest.mark.slow
def test_a_listener_continues_on_the_standby_unless_it_only_waits(pair: api.Pair, old: psycopg.Connection):
    def write() -> None:
        with pytest.raises(errors.ReadOnlySqlTransaction):
            old.execute("INSERT INTO orders VALUES (2)")

    old.execute("LISTEN jobs")
    with closing(psycopg.connect(pair.url, autocommit=True)) as waiter:
        waiter.execute("LISTEN jobs")
        pair.failover("read-only", during=write)
        with pytest.raises(psycopg.OperationalError):
            list(waiter.notifies(timeout=HANGS_S))
    write()


@pytest.mark.slow
@pytest.mark.usefixtures("old")
def test_an_outage_that_a_starved_heartbeat_misses_is_not_zero(pair: api.Pair, monkeypatch: pytest.MonkeyPatch):
    async def skip_beat(session: Session, _: object, tick: Tick, **__: bool) -> None:
        session.outages.end(tick.seq, None)

    async def fail_over_unobserved(*arguments) -> float:
        with monkeypatch.context() as starved:
            starved.setattr(Session, "_beat", skip_beat)
            await asyncio.sleep(0.2)
            return await fail_over(*arguments)

    monkeypatch.setattr("tuchanka.api.pair_outage.fail_over", fail_over_unobserved)
    monkeypatch.setattr(pair, "downtime_s", 1.0)
    assert pair.failover("crash").seconds >= 1.0


def test_an_outage_that_a_labs_heartbeat_misses_is_unknown():
    assert math.isnan(judge_outage(find_real_fault("crash"), 0.0))
    assert judge_outage(find_real_fault("crash"), 2.5) == 2.5
    assert judge_outage(find_real_fault("switchover"), 0.0) == 0  # a proxy can hide it


@pytest.mark.slow
def test_the_replica_is_stale_only_during_the_fault(pair: api.Pair, old: psycopg.Connection):
    def count_on_replica() -> int:
        with psycopg.connect(pair.replica_url) as replica:
            return replica.execute("TABLE orders").rowcount

    def place_order() -> None:
        old.execute("INSERT INTO orders VALUES (2)")
        assert count_on_replica() == 1

    assert pair.failover("stale-reads", during=place_order).lost == 0
    assert count_on_replica() == 2


@pytest.mark.slow
def test_both_nodes_have_the_settings_the_locale_and_tls():
    settings = {"shared_preload_libraries": "pg_stat_statements", "wal_level": "logical", "shop.motto": "it's \\"}
    question = "SELECT ssl, 'ä' < 'B', current_setting('shop.motto') FROM pg_stat_ssl WHERE pid = pg_backend_pid()"

    def check_primary(node: int) -> None:
        with psycopg.connect(pair.multihost_url, autocommit=True, channel_binding="require") as connection:
            assert connection.info.port == pair.node_ports[node]
            assert connection.execute(question).fetchone() == (True, True, "it's \\")
            assert connection.execute("SELECT %s", ["x" * 2**22]).fetchone() == ("x" * 2**22,)
            connection.execute("CREATE EXTENSION IF NOT EXISTS pg_stat_statements; TABLE pg_stat_statements")
            connection.execute("SELECT pg_create_logical_replication_slot('changes', 'pgoutput')")

    with api.start_pair(downtime_s=0, settings=settings, locale="icu:de-DE", tls=True) as pair:
        check_primary(0)
        pair.failover()
        check_primary(1)
        with pytest.raises(psycopg.OperationalError, match="no pg_hba"):
            psycopg.connect(pair.url, sslmode="disable")


@pytest.mark.slow
def test_a_test_that_ends_while_its_query_hangs_is_warned():
    with ExitStack() as stack, pytest.warns(RuntimeWarning) as caught, api.start_pair(downtime_s=0) as pair:  # noqa: PT031
        connection = stack.enter_context(closing(psycopg.connect(pair.url)))
        connection.execute("SELECT 1")
        pair.failover("silent")
        connection.pgconn.send_query(b"SELECT 1")
    hang, recovery = (str(warning.message) for warning in caught.list[-2:])
    assert hang.endswith("SELECT 1")
    assert "the recovery was not tested" in recovery


def test_a_lab_has_the_real_faults_of_a_primary():
    assert [find_real_fault(name).name for name in ("silent", "unlink")] == ["power-off", "unlink"]
    for name in ("read-only", "site-power-off", "unknown"):
        with pytest.raises(api.InputError):
            find_real_fault(name)
