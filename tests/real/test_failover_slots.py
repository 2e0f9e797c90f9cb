"""pg_recvlogical and a subscriber miss no change through failovers and switchovers; ROUNDS says how many."""

import json
import os
import re
import sys
import time
from collections.abc import Iterator

import pytest

from tests.real import client
from tests.real.conftest import Watched
from tests.real.lab import AS_POSTGRES, CLUSTER, INSTANCE, NODES, UP_S, VIPS, RealLab, wait_for
from tests.real.pairs import PATRONI, RECOMMENDED, run_with, start_pair
from tests.topologies import NO_SLOTS

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

ROUNDS = int(os.environ.get("ROUNDS", "2"))
KEY = "failover_slots = true\n"
PROGRAMS, HOME = "/usr/lib/postgresql/17/bin", "/var/lib/postgresql"
SOURCE = (
    f"host={VIPS[INSTANCE]} dbname={client.DATABASE} user={client.USER} password={client.PASSWORD} "
    "connect_timeout=2 tcp_user_timeout=3000"
)
TABLE = "create table written (seq bigint primary key, at timestamptz)"
STARTED = "select pg_postmaster_start_time()"
LOGICAL = "select string_agg(slot_name, ' ' order by slot_name) from pg_replication_slots where slot_type = 'logical'"


@pytest.fixture(scope="module", params=[RECOMMENDED, PATRONI], ids=["pacemaker", "patroni"])
def pair(
    request: pytest.FixtureRequest, watched: Watched, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[RealLab]:
    """A pair that ``up`` has created with the key."""
    assert watched
    with start_pair(request.param + KEY, tmp_path_factory.mktemp("slots")) as lab:
        (lab.folder / "wanted.toml").write_text(request.param + KEY)
        yield lab


def start_consumers(lab: RealLab) -> None:
    """Start both consumers on the witness, which no fault hits."""
    primary = lab.primary
    publish = f"{TABLE}; grant all on written to {client.USER}; create publication feed for table written"
    client.make_database(lab, primary, f"{publish}; alter role {client.USER} replication")
    create = "select pg_create_logical_replication_slot('stream', 'test_decoding', failover => true)"
    lab.sql(primary, create, database=client.DATABASE)
    service = ("systemd-run", "--uid=postgres", "--property=Restart=always", "--property=RestartSec=3")
    receive = ("--slot=stream", "--start", "--no-loop", "--fsync-interval=1", "--status-interval=1")
    lab.execute("witness", *service, f"{PROGRAMS}/pg_recvlogical", "-d", SOURCE, *receive, f"--file={HOME}/changes")
    lab.execute("witness", *AS_POSTGRES, f"{PROGRAMS}/initdb", "--no-sync", f"{HOME}/subscriber")
    options = ("--wal_retrieve_retry_interval=1s", "--wal_receiver_status_interval=1s", "--wal_receiver_timeout=6s")
    lab.execute("witness", *service, f"{PROGRAMS}/postgres", "-D", f"{HOME}/subscriber", *options)
    wait_for(lambda: "accepting" in lab.execute("witness", "pg_isready", status=None), "the subscriber", every=0.5)
    lab.sql("witness", TABLE)
    lab.sql("witness", f"create subscription copy connection '{SOURCE}' publication feed with (failover)")


def read_consumers(lab: RealLab) -> list[set[int]]:
    changes = lab.execute("witness", "cat", f"{HOME}/changes", status=None)
    rows = (
        re.findall(r"written: INSERT: seq\[bigint\]:(-?\d+) ", changes),
        lab.sql("witness", "select seq from written").split(),
    )
    return [set(map(int, numbers)) for numbers in rows]


def wait_for_consumers(lab: RealLab, primary: str, marker: int) -> None:
    """Write a row on the node once it is the primary, and wait until both consumers have that row."""
    wait_for(lambda: lab.sql(primary, "select pg_is_in_recovery()") == "f", "the promotion", every=1)
    lab.sql(primary, f"insert into written values ({marker})", database=client.DATABASE)  # noqa: S608
    wait_for(lambda: all(marker in rows for rows in read_consumers(lab)), "the row at both consumers", every=1)


def is_protected(lab: RealLab) -> bool:
    state = lab.state()
    return state["healthy"] and [slot["survives"] for slot in state["instances"][0]["slots"]] == [True, True]


def test_no_change_is_missing_and_none_is_lost(pair: RealLab) -> None:
    start_consumers(pair)
    primary, standby = pair.primary, pair.standby
    with client.client(pair, [VIPS[INSTANCE]]) as writer:
        for number in range(1, ROUNDS + 1):
            began = time.monotonic()
            if number % 2:  # the command itself waits for the slots
                pair.run("switchover", INSTANCE, "--to", standby)
                wait_for_consumers(pair, standby, -number)
            else:
                wait_for(lambda: is_protected(pair), "the synchronization", every=2)
                pair.run("power-off", primary)
                wait_for_consumers(pair, standby, -number)  # while the new primary runs alone
                pair.run("power-on", primary)
                wait_for(lambda: is_protected(pair), "the rejoin with both slots", seconds=UP_S, every=2)
            primary, standby = standby, primary
            sys.stdout.write(f"round {number}: {time.monotonic() - began:.0f} s\n")
        assert not writer.lost(primary)
    wait_for_consumers(pair, primary, -ROUNDS - 1)
    kept = set(map(int, pair.sql(primary, "select seq from written", database=client.DATABASE).split()))
    assert [rows ^ kept for rows in read_consumers(pair)] == [set(), set()]
    assert json.loads(pair.run("--json", "plan").stdout)["differences"] == []


def test_a_plain_slot_is_named_and_then_dropped_and_nothing_holds_back_vacuum(pair: RealLab) -> None:
    primary, standby = pair.primary, pair.standby
    pair.sql(primary, "select pg_create_logical_replication_slot('plain', 'pgoutput')")
    assert re.search(rf"plain of {INSTANCE} would not survive", pair.run("status", status=None).stdout)
    for words in (["switchover", INSTANCE], ["standby", primary], ["reboot", primary]):
        assert "slot plain" in pair.refuse(*words, code="not-confirmed", status=2)
    done = pair.run("switchover", INSTANCE, "--to", standby, "--yes")
    assert "the slot plain would not survive" in done.stdout + done.stderr
    wait_for(lambda: "plain" not in pair.sql(primary, LOGICAL), "the slot's removal", every=1)
    pair.sql(standby, "create table queue as select generate_series(1, 500); delete from queue")
    wait_for(lambda: ", 0 are dead" in pair.sql(standby, "vacuum verbose queue"), "VACUUM", every=1)


def test_apply_removes_and_adds_the_key_without_a_restart(pair: RealLab) -> None:
    drop = (
        "select pg_terminate_backend(active_pid, 5000), pg_drop_replication_slot(slot_name) "
        "from pg_replication_slots where slot_type = 'logical'"
    )
    pair.execute("witness", "systemctl", "stop", "run-*.service")
    pair.sql(pair.primary, drop)
    wait_for(lambda: not any(pair.sql(node, LOGICAL) for node in NODES), "the removal of the copies", every=1)
    text, started = (pair.folder / "wanted.toml").read_text(), [pair.sql(node, STARTED) for node in NODES]
    run_with(pair, text.replace(KEY, NO_SLOTS), "apply", "--yes", CLUSTER)
    left = (
        "select 1 from pg_replication_slots where slot_name ~ '^slot_sync' "
        "union select 1 where current_setting('synchronized_standby_slots') <> ''"
    )
    wait_for(lambda: not any(pair.sql(node, left) for node in NODES), "the removal of the slots", every=1)
    wait_for(pair.is_healthy, "a healthy pair", every=2)
    run_with(pair, text, "apply", "--yes", CLUSTER)
    standby = pair.standby
    pair.sql(pair.primary, "select pg_create_logical_replication_slot('later', 'pgoutput', failover => true)")
    wait_for(lambda: pair.sql(standby, LOGICAL) == "later", "the slot's copy", every=1)
    assert [pair.sql(node, STARTED) for node in NODES] == started
