"""After a second fault, an interruption or a promotion by hand, the recommended cluster serves the right timeline."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, DATA, INSTANCE, NODES, UP_S, RealLab, new_lab, wait_for
from tests.real.pairs import PATRONI, RECOMMENDED, start_pair
from tests.real.test_old_labs import install
from tests.topologies import CRASH_FAILOVER, spell_out_pair

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

TIMELINE = "select ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int"
PG_CTL, PGBACKREST = "/usr/lib/postgresql/17/bin/pg_ctl -s -t 300", f"pgbackrest --stanza={INSTANCE}"
CONFIG = f"/etc/postgresql/17/{INSTANCE}"
# An administrator's test restore, whose archive_command was left on.
CLONE = f"""
clone=/var/lib/postgresql/clone; mkdir -m 700 $clone; {PGBACKREST} --pg1-path=$clone restore
echo 'local all all peer' > $clone/pg_hba.conf
printf '%s\\n' port=5490 hot_standby=off archive_mode=on wal_level=logical \\
    "archive_command='{PGBACKREST} --pg1-path=$clone archive-push %p'" > $clone/postgresql.conf
{PG_CTL} -D $clone -l $clone/log start
until psql -p 5490 -c 'truncate t' -c 'select pg_switch_wal()'; do sleep 1; done
{PG_CTL} -D $clone stop; rm -r $clone
"""
CRASH_DURING_REWIND = """do $$ declare reader int; begin while reader is null loop
    perform pg_sleep(0.005), pg_stat_clear_snapshot();
    select pid into reader from pg_stat_activity where query like '%FROM unnest%' and usename = 'replicator';
end loop; execute format('copy (select) to program %L', 'kill -9 ' || reader); end $$"""


def as_postgres(lab: RealLab, node: str, script: str) -> str:
    return lab.execute(node, "runuser", "-u", "postgres", "--", "sh", "-ec", f"cd /; {script}", seconds=UP_S)


def is_primary(lab: RealLab, node: str) -> bool:
    return as_postgres(lab, node, "psql -XAtc 'select pg_is_in_recovery()' || :") == "f"


def list_archived(lab: RealLab) -> set[int]:
    names = lab.execute("witness", "find", "/var/lib/postgresql/archive", "-name", "0*.history")
    return {int(number, 16) for number in re.findall(r"(\w{8})\.history", names)}


def write(lab: RealLab, node: str, *rows: int, commit: str = "on") -> None:
    for row in rows:
        lab.sql(node, f"set synchronous_commit = {commit}; insert into t values ({row})")  # noqa: S608
        lab.sql(node, "select pg_switch_wal()")


def begin(lab: RealLab) -> tuple[str, str]:
    """Leave the row 1 in a healthy cluster, and return its primary and its standby."""
    lab.run("up", seconds=UP_S)
    primary = lab.primary
    lab.sql(primary, "drop table if exists t; create table t as select 1 as id")
    return primary, next(node for node in NODES if node != primary)


def assert_rows(lab: RealLab, rows: str) -> None:
    """Both nodes have these rows, and the end of the archive is on the primary's timeline."""
    wait_for(lab.is_healthy, "health", every=4, seconds=UP_S)
    assert [lab.sql(node, "select string_agg(id::text, ' ' order by id) from t") for node in NODES] == [rows, rows]
    primary = lab.primary
    write(lab, primary, 0)
    waiting = "select count(*) from pg_ls_archive_statusdir() where name like '%.ready'"
    wait_for(lambda: lab.sql(primary, waiting) == "0", "the archiving", every=2)
    lab.execute(primary, "systemctl", "start", f"archive-keeper-{INSTANCE}.service", seconds=UP_S)
    shown = lab.run("archive", "restore", INSTANCE, "--latest", "--dry-run").stderr
    assert f"on timeline {lab.sql(primary, TIMELINE)} at" in " ".join(shown.split())


def fail_over(lab: RealLab, primary: str, standby: str) -> None:
    """Lose a primary that has the unreplicated, unarchived row -1."""
    cut = "add table inet cut; add chain inet cut o { type filter hook output priority 0; policy drop; }"
    commit = "runuser -u postgres -- psql -c 'set synchronous_commit = local; insert into t values (-1)'"
    lab.execute(primary, "sh", "-ec", f"nft '{cut}'; {commit}")
    lab.run("power-off", primary)
    wait_for(lambda: is_primary(lab, standby), "the failover", every=2)


def black_out(lab: RealLab) -> None:
    lab.run("power-off", *NODES)
    lab.run("power-on", *NODES)


class OnEitherStack:
    topology: str
    force: tuple[str, ...] = ()

    @pytest.fixture(scope="class")
    @classmethod
    def pair(cls, watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
        assert watched
        with start_pair(cls.topology, tmp_path_factory.mktemp("second-faults")) as lab:
            lab.run("archive", "backup", INSTANCE)
            yield lab

    def test_the_only_copy_serves_again_after_an_interrupted_recovery(self, pair: RealLab) -> None:
        home, standby = begin(pair)
        assert home == NODES[0]
        pair.run("power-off", standby)
        write(pair, home, 2, 3)
        target, before = pair.sql(home, "select clock_timestamp()"), list_archived(pair)
        write(pair, home, 4)
        restore = pair.start("archive", "restore", INSTANCE, "--yes", "--stop-clients", "--at", target)
        restore.wait_for(pair.on_disk(home, f"{DATA}.recovered/postmaster.pid").exists, "the replay")
        restore.kill()
        signal = pair.on_disk(home, f"{DATA}.recovered/recovery.signal")
        wait_for(lambda: not signal.exists(), "the new timeline", every=1)
        assert not is_primary(pair, home)
        pair.execute(home, "systemctl", "start", f"archive-keeper-{INSTANCE}.service")
        assert list_archived(pair) == before
        pair.run("restore", CLUSTER, "--yes", seconds=UP_S)
        assert_rows(pair, "1 2 3 4")

    def test_a_promotion_by_hand_stays_out_of_the_archive(self, pair: RealLab) -> None:
        (primary, standby), before = begin(pair), list_archived(pair)
        promote = "runuser -u postgres -- psql -c 'select pg_promote()'"
        pair.execute(standby, "sh", "-c", f"{promote}; systemctl start archive-keeper-{INSTANCE}.service; true")
        write(pair, primary, 2)
        wait_for(lambda: not is_primary(pair, standby), "the end of the second primary", every=2)
        pair.run("restore", standby, *self.force, "--yes", seconds=UP_S)
        assert list_archived(pair) == before
        assert_rows(pair, "1 2")

    def test_a_foreign_timeline_is_skipped_after_a_blackout(self, pair: RealLab) -> None:
        primary, standby = begin(pair)
        write(pair, primary, 2)
        as_postgres(pair, standby, CLONE)
        foreign = max(list_archived(pair))
        assert foreign > int(pair.sql(primary, TIMELINE))
        assert_rows(pair, "1 2")
        black_out(pair)
        assert_rows(pair, "0 1 2")
        assert int(pair.sql(pair.primary, TIMELINE)) != foreign


class TestPatroni(OnEitherStack):
    topology = PATRONI


class TestPacemaker(OnEitherStack):
    topology, force = RECOMMENDED, ("--force",)

    def test_the_old_primary_is_forced_and_its_successor_keeps_its_commits(self, pair: RealLab) -> None:
        primary, successor = begin(pair)
        fail_over(pair, primary, successor)
        write(pair, successor, 2)
        lost = int(pair.sql(successor, TIMELINE))
        wait_for(lambda: lost in list_archived(pair), "the successor's history", every=2)
        lose = f"systemctl stop pacemaker; cp -a /{DATA} /{DATA}-lost; rm -r /{DATA}; sync -f /{DATA}-lost"
        pair.execute(successor, "sh", "-ec", lose)
        pair.run("power-off", successor)
        steps = json.loads(pair.run("--json", "restore", CLUSTER, "--force", "--dry-run", seconds=UP_S).stdout)
        assert f"the archive has the later timeline {lost}" in str(steps)
        pair.run("restore", CLUSTER, "--force", "--yes", seconds=UP_S)
        assert int(pair.sql(primary, TIMELINE)) > lost
        back = f"systemctl stop pacemaker; rm -r /{DATA}; mv /{DATA}-lost /{DATA}"
        pair.execute(successor, "sh", "-ec", back)
        pair.refuse("restore", successor, "--yes", code="only-copy")
        pair.run("restore", successor, "--force", "--yes", seconds=UP_S)
        assert_rows(pair, "-1 1")

    def test_two_timelines_of_one_number_are_not_mixed(self, pair: RealLab) -> None:
        primary, standby = begin(pair)
        pair.execute(standby, "systemctl", "stop", "pacemaker")
        start = f"{PG_CTL} -D {CONFIG} -l /tmp/by-hand -o '-c primary_conninfo=' start; {PG_CTL} -D {CONFIG} promote"
        commit = f"psql -qAt -c 'set synchronous_commit = local; truncate t' -c \"{TIMELINE}\""
        said = as_postgres(pair, standby, f"{start}; {commit}; {PG_CTL} -D {CONFIG} stop")
        write(pair, primary, 2)
        pair.execute(primary, "crm_resource", "--restart", "--resource", f"{INSTANCE}-clone", seconds=UP_S)
        wait_for(lambda: is_primary(pair, primary), "the promotion", every=2)
        assert pair.sql(primary, TIMELINE) in said.splitlines()
        pair.refuse("restore", standby, "--yes", code="only-copy")
        pair.run("restore", standby, "--force", "--yes", seconds=UP_S)
        assert_rows(pair, "1 2")

    def test_a_crash_of_the_source_during_a_rewind_heals(self, pair: RealLab) -> None:
        primary, successor = begin(pair)
        fail_over(pair, primary, successor)
        write(pair, successor, 2, 3, 4)
        crash = pair.start(
            "exec", successor, "--", "runuser", "-u", "postgres", "--", "psql", "-c", CRASH_DURING_REWIND
        )
        pair.run("power-on", primary)
        crash.end()
        assert_rows(pair, "1 2 3 4")
        assert "copy the data" in pair.execute(primary, "journalctl", "-b", "-t", "restore")

    def test_a_recovery_ends_a_rejoin_that_has_started_all_but_pacemaker(self, pair: RealLab) -> None:
        primary, standby = begin(pair)
        unit = "/etc/systemd/system/pacemaker.service.d"
        hold = f"mkdir -p {unit}; printf '[Unit]\\nConditionPathExists=/run/go\\n' > {unit}/hold.conf; sync -f {unit}"
        pair.execute(standby, "sh", "-ec", hold)
        pair.run("power-off", standby)
        write(pair, primary, 2)
        target = pair.sql(primary, "select clock_timestamp()")
        write(pair, primary, 3)
        pair.run("power-on", standby)
        units = ("systemctl", "is-active", "corosync", f"tuchanka-standby-{INSTANCE}")
        wait_for(lambda: pair.execute(standby, *units, status=None) == "active\nactive", "the head start", every=0.2)
        release = f"systemctl stop tuchanka-rejoin.service; rm {unit}/hold.conf; systemctl daemon-reload"
        pair.execute(
            standby, "sh", "-ec", f"{release}; systemctl is-active corosync; ! systemctl is-active pacemaker"
        )
        pair.run("archive", "restore", INSTANCE, "--yes", "--stop-clients", "--at", target, seconds=UP_S)
        assert_rows(pair, "1 2")

    def test_a_recovery_crosses_a_raised_max_connections(self, pair: RealLab) -> None:
        begin(pair)
        for node in NODES:
            pair.sql(node, "alter system set max_connections = 250")
        black_out(pair)
        assert_rows(pair, "1")
        target = pair.sql(pair.primary, "select clock_timestamp() where current_setting('max_connections') = '250'")
        write(pair, pair.primary, 2)
        pair.run("archive", "restore", INSTANCE, "--yes", "--at", target, seconds=UP_S)
        assert_rows(pair, "0 1")


def test_a_released_pair_that_a_foreign_timeline_keeps_down_is_started_and_updated(
    watched: Watched, tmp_path: Path
) -> None:
    assert watched
    (topology := tmp_path / "pair.toml").write_text(spell_out_pair(RECOMMENDED).replace(CRASH_FAILOVER, ""))
    with new_lab() as lab:
        released = RealLab(lab.folder, install("68c5ec60", tmp_path))
        released.run("--topology", str(topology), "up", seconds=UP_S)
        released.run("archive", "backup", INSTANCE)
        primary, standby = begin(lab)
        write(lab, primary, 2)
        before_third_row = lab.sql(primary, "select clock_timestamp()")
        as_postgres(lab, standby, CLONE)
        write(lab, primary, 3)
        for node in (primary, standby):
            lab.sql(node, "checkpoint")
        black_out(lab)
        log = ("journalctl", "-b", "-t", f"postgres-{INSTANCE}")
        wait_for(lambda: "requested timeline" in lab.execute(primary, *log, status=None), "a failed start", every=2)
        lab.run("restore", CLUSTER, "--yes", seconds=UP_S)
        lab.run("apply", "--yes", CLUSTER, seconds=UP_S)
        lab.run("plan")
        assert_rows(lab, "1 2 3")
        lab.run("archive", "restore", INSTANCE, "--yes", "--at", before_third_row, seconds=UP_S)
        assert_rows(lab, "1 2")
