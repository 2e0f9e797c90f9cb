"""What the large and distant pair replays and copies after a fault, and what it predicts."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import DATA, INSTANCE, NODES, RealLab, wait_for
from tests.real.pairs import LARGE_AND_DISTANT, PATRONI, read_pair, start_pair
from tests.real.test_busy_pair import FLOOD, IS_BEHIND, keep_session, wait_until_synchronous
from tests.real.test_healing import ask, read_journal

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

IS_PRIMARY = "select not pg_is_in_recovery()"
NARROW = """add table ip narrow; add chain ip narrow wal { type filter hook input priority 0; }
add rule ip narrow wal tcp sport 5432 limit rate over 5 mbytes/second drop"""


@pytest.fixture(scope="class")
def pair(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    with start_pair(LARGE_AND_DISTANT, tmp_path_factory.mktemp("pair")) as lab:
        wait_until_synchronous(lab)
        yield lab


def wait_for_promotion(lab: RealLab, node: str) -> None:
    wait_for(lambda: ask(lab, node, IS_PRIMARY) == "t", "the failover", every=0.5)


def read_log(lab: RealLab, node: str) -> str:
    return lab.execute(node, "journalctl", "--boot", "--output=cat", f"--identifier=postgres-{INSTANCE}")


@pytest.mark.alone
class TestPacemaker:
    def test_a_blackout_replays_the_predicted_wal_once(self, pair: RealLab):
        pair.sql(pair.primary, "create table kept as select generate_series(1, 1000000)")
        predicted = json.loads(pair.run("timing", "--live", "--json").stdout)["crash_recovery"][INSTANCE]
        assert all(predicted[node]["wal_bytes"] > 0 for node in NODES)
        pair.run("power-off")
        assert "unknown, because" in pair.run("timing", "--live", status=1).stdout
        pair.run("power-on")
        wait_until_synchronous(pair)
        assert [read_log(pair, node).count("redo starts at") for node in NODES] == [1, 1]
        assert pair.sql(pair.primary, "select count(*) from kept") == "1000000"
        standby, is_new = (
            pair.standby,
            "select timeline_id = received_tli from pg_control_checkpoint(), pg_stat_wal_receiver",
        )
        wait_for(lambda: pair.sql(standby, is_new) == "t", "a restartpoint on the new timeline", every=1)

    def test_a_primary_that_has_checkpointed_past_its_standby_is_rewound_within_the_links_room(self, pair: RealLab):
        """pg_rewind#15 (the shared checkpoint is recycled), patroni#602 (a full link), and patroni#1336."""
        primary, standby = pair.primary, pair.standby
        pair.sql(primary, f"create table batch as {FLOOD}; checkpoint")
        slot = "select restart_lsn from pg_replication_slots where slot_name ~ '^copy_on_'"
        shared = pair.sql(primary, "select redo_lsn from pg_control_checkpoint()")
        is_near = f"select '{shared}' - ({slot}) between 0 and pg_size_bytes(current_setting('wal_keep_size'))"
        wait_for(
            lambda: (pair.sql(primary, slot), pair.sql(standby, is_near)) == (shared, "t"), "both slots", every=1
        )
        pair.execute(standby, "nft", NARROW)
        pair.sql(primary, f"{FLOOD}; checkpoint; select pg_sleep(8)")
        assert (pair.sql(primary, IS_BEHIND), pair.sql(primary, slot)) == ("t", shared)
        pair.run("power-off", primary)
        pair.execute(standby, "nft", "delete table ip narrow")
        wait_for_promotion(pair, standby)
        assert pair.sql(standby, "show wal_recycle") == "off"
        pair.run("power-on", primary)
        is_limited = re.compile(r'"pg_rewind".*\n.* pacing_rate \S+/').search
        wait_for(lambda: is_limited(pair.execute(primary, "ss", "-tinp")), "a limit on the rewind", every=0.2)
        wait_until_synchronous(pair)
        assert not re.search("copy the data|last backup", read_journal(pair, primary))
        assert pair.sql(standby, "show wal_recycle") == "on"
        assert read_pair(pair)["time_alone"][standby]["last_s"] > 0

    def test_a_long_crash_recovery_gives_way_and_its_node_rejoins(self, pair: RealLab):
        """CrunchyData/postgres-operator#2881: the standby waits for minutes beside a primary that recovers."""
        primary, standby = pair.primary, pair.standby
        pair.sql(primary, "create table replayed as select generate_series(1, 1000000)")
        children = f"--parent $(head -n 1 /{DATA}/postmaster.pid) --full"
        stall = f"pkill -KILL {children} walwriter; until pkill -STOP {children} startup; do :; done"
        pair.execute(primary, "sh", "-c", stall)
        wait_for_promotion(pair, standby)
        wait_until_synchronous(pair)
        assert pair.sql(standby, "select count(*) from replayed") == "1000000"


def test_patroni_promotes_a_synchronous_standby_that_lags(watched: Watched, tmp_path: Path):
    """zalando/postgres-operator#1632."""
    assert watched
    with start_pair(PATRONI.replace("[network]\n", "[network]\nbandwidth_mbit = 100\n"), tmp_path) as lab:
        wait_until_synchronous(lab)
        primary, standby = lab.primary, lab.standby
        lab.sql(primary, "create table kept as select 1")
        with keep_session(lab, primary, f"{FLOOD}; select pg_sleep(600)"):
            is_published = f"{IS_BEHIND} where flush_lag > '4 s'"  # Patroni writes its LSN to etcd every second
            wait_for(lambda: lab.sql(primary, is_published) == "t", "a backlog", every=0.2)
            lab.run("power-off", primary)
        wait_for_promotion(lab, standby)
        assert lab.sql(standby, "table kept") == "1"
