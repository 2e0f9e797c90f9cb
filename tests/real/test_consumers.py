"""Subscribers, subscriptions and failover slots of a synchronous pair, under both stacks."""

import json
from collections.abc import Iterator

import pytest

from tests.real import client
from tests.real.conftest import Watched
from tests.real.lab import ADDRESSES, AS_POSTGRES, CLUSTER, INSTANCE, NODES, UP_S, RealLab, wait_for
from tests.real.pairs import PATRONI, RECOMMENDED, start_pair
from tests.real.test_failover_slots import HOME, PROGRAMS, SOURCE
from tests.topologies import NO_SLOTS

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

OUTSIDE = f"host={ADDRESSES['witness']} user=postgres"
PAUSE = """create function pause() returns trigger language plpgsql as 'begin perform pg_sleep(15); return new; end';
create trigger pause before insert on batch for each row when (new.id = 1) execute function pause();
alter table batch enable always trigger pause"""
CUT = """table ip cut {{
 chain in {{ type filter hook input priority -10; ip saddr {peer} drop; tcp dport 2380 drop; }}
 chain out {{ type filter hook output priority -10; ip daddr {peer} drop; tcp dport {{ 2379, 2380, 5403 }} drop; }}
}}"""
SYNCHRONOUS = "select 1 from pg_stat_replication where sync_state in ('sync', 'quorum')"


@pytest.fixture(scope="module", params=[RECOMMENDED + NO_SLOTS, PATRONI + NO_SLOTS], ids=["pacemaker", "patroni"])
def pair(
    request: pytest.FixtureRequest, watched: Watched, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[RealLab]:
    """A pair that synchronizes no slots, so that a failover slot is at risk, and a stock server on its witness."""
    assert watched
    with start_pair(request.param, tmp_path_factory.mktemp("consumers")) as lab:
        wait_for(lab.is_healthy, "a healthy pair", every=1)
        client.make_database(lab, NODES[0], f"alter role {client.USER} replication")
        lab.execute("witness", *AS_POSTGRES, f"{PROGRAMS}/initdb", "--no-sync", f"{HOME}/outside")
        lab.execute("witness", "sh", "-c", f"echo host all all samenet trust >> {HOME}/outside/pg_hba.conf")
        server = (f"{PROGRAMS}/postgres", "-D", f"{HOME}/outside", "-h", "*", "--wal_level=logical")
        lab.execute("witness", "systemd-run", "--uid=postgres", *server, "--wal_sender_timeout=20s")
        wait_for(lambda: "accepting" in lab.execute("witness", "pg_isready", status=None), "the server", every=0.5)
        yield lab


def read_log(lab: RealLab, node: str) -> str:
    return lab.execute(node, "journalctl", "-t", f"postgres-{INSTANCE}")


def wait_until_paired(lab: RealLab) -> None:
    wait_for(lambda: lab.is_healthy() and lab.sql(lab.primary, SYNCHRONOUS), "a healthy pair", every=3, seconds=UP_S)


def test_only_the_standby_has_the_short_timeout(pair: RealLab) -> None:
    primary, standby, table = pair.primary, pair.standby, "create table batch (id int primary key, body text)"
    pair.sql(primary, f"{table}; create publication batch for table batch", database=client.DATABASE)
    pair.sql("witness", f"{table}; {PAUSE}")
    source = SOURCE.replace(" tcp_user_timeout=3000", "")
    pair.sql("witness", f"create subscription batch connection '{source}' publication batch with (copy_data = off)")
    pair.sql(primary, "insert into batch select n, n from generate_series(1, 999) n", database=client.DATABASE)
    wait_for(lambda: pair.sql("witness", "select count(*) from batch") == "999", "the transaction", every=1)
    assert "due to replication timeout" not in read_log(pair, primary)
    pair.sql("witness", "drop subscription batch")
    login = f"{pair.sql(standby, 'show primary_conninfo')} dbname=replication replication=true application_name=test"
    assert pair.execute(standby, *AS_POSTGRES, "psql", "-XAt", login, "-c", "SHOW wal_sender_timeout") in {
        "5s",
        "10s",
    }
    assert pair.sql(primary, "show wal_receiver_timeout") == "1min"
    assert json.loads(pair.run("--json", "plan").stdout)["differences"] == []


def test_planned_work_asks_before_it_loses_a_failover_slot_and_ends_a_hung_consumer(pair: RealLab) -> None:
    primary, standby = pair.primary, pair.standby
    create = "select pg_create_logical_replication_slot('feed', 'test_decoding', failover => true)"
    pair.sql(primary, create, database=client.DATABASE)
    alarms = json.loads(pair.run("--json", "alarms", status=1).stdout)
    assert [(alarm["name"], "slot feed" in alarm["why"][0]) for alarm in alarms] == [("SlotAtRisk", True)], alarms
    for words in (["switchover", INSTANCE], ["standby", primary], ["reboot", primary]):
        assert "feed" in pair.refuse(*words, code="not-confirmed", status=2)
    assert "feed" in pair.refuse("upgrade", INSTANCE, "--to", "18", code="not-confirmed", status=2)
    assert "feed" in pair.run("reboot", primary, "--dry-run").stderr
    assert pair.primary == primary
    receive = (f"{PROGRAMS}/pg_recvlogical", "-d", SOURCE, "--slot=feed", "--start", "--file=/dev/null")
    pair.execute("witness", "systemd-run", "--uid=postgres", "--unit=feed", *receive)
    wait_for(
        lambda: pair.sql(primary, "select 1 from pg_replication_slots where failover and active"), "the consumer"
    )
    pair.execute("witness", "systemctl", "kill", "--signal=STOP", "feed")
    pair.sql(primary, "create table unread as select generate_series(1, 999)", database=client.DATABASE)
    pair.run("switchover", INSTANCE, "--yes")
    pair.execute("witness", "systemctl", "kill", "--signal=KILL", "feed")
    assert pair.primary == standby
    assert "due to replication timeout" not in read_log(pair, primary)


def fail_over_while_rows_arrive(lab: RealLab, table: str) -> str:
    """Cut the primary off from its cluster but not from the publisher, and return that node."""
    primary, standby = lab.primary, lab.standby
    writer = f"echo 'insert into {table} default values' | pgbench -n -f - -R 20 -T 999 postgres"
    lab.execute("witness", "systemd-run", "--uid=postgres", f"--unit={table}", "sh", "-c", writer)
    wait_for(lambda: lab.sql(standby, f"select 1 from {table} limit 1"), "the first row", every=0.5)  # noqa: S608
    lab.execute(primary, "nft", CUT.format(peer=ADDRESSES[standby]))
    wait_for(lambda: lab.sql(standby, "select pg_is_in_recovery()") == "f", "the failover", every=1)
    lab.execute("witness", "systemctl", "stop", table)
    lab.execute(primary, "nft", "delete table cut", status=None)
    return primary


def subscribe(lab: RealLab, table: str) -> None:
    """Subscribe with PostgreSQL's defaults."""
    wait_until_paired(lab)
    primary, create = lab.primary, f"create table {table} (id serial primary key)"
    lab.sql("witness", f"{create}; create publication {table} for table {table}")
    lab.sql(primary, create)
    lab.sql(primary, f"create subscription {table} connection '{OUTSIDE}' publication {table} with (copy_data = off)")


def test_a_subscription_loses_no_row_and_the_node_rejoins(pair: RealLab) -> None:
    subscribe(pair, "safe")
    wait_for(
        lambda: pair.sql(pair.primary, "select subsynccommit from pg_subscription") == "on", "the level", every=0.5
    )
    fail_over_while_rows_arrive(pair, "safe")
    wait_until_paired(pair)
    count, primary = "select count(*) from safe", pair.primary
    wait_for(lambda: pair.sql(primary, count) == pair.sql("witness", count), "every row", every=1)


def test_confirmed_rows_wait_for_an_administrator(pair: RealLab) -> None:
    wait_until_paired(pair)
    pair.execute(pair.primary, "systemctl", "kill", "--signal=STOP", "slot-guard")
    subscribe(pair, "risky")
    (alarm,) = json.loads(pair.run("--json", "alarms", status=1).stdout)
    assert alarm["name"] == "CommitsAtRisk"
    former = fail_over_while_rows_arrive(pair, "risky")
    pair.execute(former, "systemctl", "kill", "--signal=CONT", "slot-guard", status=None)
    words = "commits of the subscription risky that the primary lacks"
    wait_for(lambda: words in pair.execute(former, "journalctl", status=None), "the refusal", every=3, seconds=UP_S)
    remedies = (f"restore {former}", "'restore --dry-run' on this node")
    shown = " ".join(pair.run("status", CLUSTER, status=1).stdout.split())
    assert any(remedy in shown for remedy in remedies), shown
    assert "of the subscription risky again" in pair.refuse("restore", former, code="not-confirmed", status=2)
    pair.run("restore", former, "--yes", seconds=UP_S)
    wait_until_paired(pair)
    assert pair.execute(former, "ls", f"{HOME}/discarded-wal/{INSTANCE}")
