"""With ``crash_failover``, the standby takes over from a primary that has much WAL to replay or to archive."""

import time
from collections.abc import Iterator

import pytest

from tests.real.conftest import Watched
from tests.real.lab import DATA, INSTANCE, NODES, RealLab, wait_for
from tests.real.pairs import RECOMMENDED, start_pair, wait_for_permits

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

MEGABYTES = "select count(pg_logical_emit_message(true, '', repeat('x', 1 << 20))) from generate_series(1, {})"
# The sender ends with unsent WAL. The suspended startup process stands for a long replay.
CRASH = """\
sender=$(pgrep -f 'postgres: .* walsende[r] replicator')
kill -STOP "$sender"
runuser -u postgres -- psql -XAtq -c 'set synchronous_commit = local' -c "$0"
kill -KILL "$sender"
until pkill -STOP -f 'postgres: .* startu[p]'; do sleep 0.01; done
"""
DELAY_SHUTDOWN = f"""\
launcher=$(pgrep -f 'postgres: .* logical replication launche[r]')
kill -STOP "$launcher"
until grep -q ^stopping {DATA}/postmaster.pid; do sleep 0.1; done
sleep 15
kill -CONT "$launcher" && echo yes > /run/delayed
"""


@pytest.fixture(scope="module")
def started(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    text = f'{RECOMMENDED}settings = {{ max_wal_size = "1GB" }}\n[machine]\ndata_disk = "8GiB"\n'
    with start_pair(text, tmp_path_factory.mktemp("pair")) as lab:
        lab.run("archive", "backup", INSTANCE)
        yield lab


@pytest.fixture
def pair(started: RealLab) -> RealLab:
    started.repair()
    started.sql(started.primary, "drop table if exists kept; create table kept as select 1 as number; checkpoint")
    return started


def write_wal(lab: RealLab, node: str, megabytes: int) -> None:
    lab.sql(node, f"set synchronous_commit = remote_apply; {MEGABYTES.format(megabytes)}")
    wait_for_permits(lab)


def read_label(lab: RealLab, node: str) -> str:
    """A rewind leaves a new backup label."""
    return lab.sql(node, "select pg_read_file('backup_label.old', 0, 999, true)")


def wait_for_health(lab: RealLab) -> None:
    wait_for_permits(lab)
    wait_for(lab.is_healthy, "a healthy pair", every=2)


@pytest.mark.parametrize("unsent_rows", [2000, 400_000], ids=["one part", "25 MB"])
def test_the_standby_takes_over_with_every_local_commit(pair: RealLab, unsent_rows: int) -> None:
    primary, standby = pair.primary, pair.standby
    label = read_label(pair, primary)
    write_wal(pair, primary, 200)
    pair.execute(primary, "sh", "-c", CRASH, f"insert into kept select generate_series(2, {unsent_rows})")
    wait_for(lambda: pair.sql(standby, "select pg_is_in_recovery()") == "f", "the promotion", every=0.5)
    wait_for_health(pair)
    assert (pair.primary, read_label(pair, primary)) == (standby, label)
    assert {int(pair.sql(node, "select count(*) from kept")) for node in NODES} == {unsent_rows}
    pair.run("archive", "verify", INSTANCE)


@pytest.mark.parametrize(("megabytes", "slots"), [(1, 0), (200, 1)])
def test_a_short_replay_and_a_logical_slot_keep_the_primary(pair: RealLab, megabytes: int, slots: int) -> None:
    primary = pair.primary
    pair.sql(primary, "select pg_create_logical_replication_slot('feed', 'pgoutput')" * slots)
    write_wal(pair, primary, megabytes)
    pair.execute(primary, "sh", "-c", CRASH, "insert into kept values (2)")
    if slots:
        journal = ("journalctl", "--identifier", f"pgsqlms({INSTANCE})")
        wait_for(lambda: "lacks the logical slot feed" in pair.execute(primary, *journal), "the decision", every=0.5)
    pair.execute(primary, "pkill", "-CONT", "-x", "postgres")
    wait_for(lambda: "accepting" in pair.execute(primary, "pg_isready", status=None), "the recovery", every=0.5)
    drop = "select count(pg_drop_replication_slot(slot_name)) from pg_replication_slots where slot_name = 'feed'"
    assert int(pair.sql(primary, drop)) == slots
    wait_for_health(pair)
    assert (pair.primary, pair.sql(primary, "select count(*) from kept")) == (primary, "2")


def test_a_query_that_crashes_each_primary_leaves_a_pair(pair: RealLab) -> None:
    primary, standby = pair.primary, pair.standby
    write_wal(pair, primary, 200)
    pair.execute(primary, "sh", "-c", CRASH, "select")
    query = "insert into kept values (2); copy kept to program 'kill -SEGV $PPID'"
    psql = ("runuser", "-u", "postgres", "--", "psql", "-Xc", query)

    def crash() -> bool:
        return any("server closed" in pair.execute(node, *psql, status=None) for node in (standby, primary))

    for _ in range(7):  # more than Pacemaker's migration-threshold
        wait_for(crash, "a primary", every=0.5)
    wait_for_health(pair)
    assert pair.sql(pair.primary, "table kept") == "1"


def test_a_primary_without_its_standby_recovers_once(pair: RealLab) -> None:
    """patroni#3121: the primary was recovered, restarted and promoted, although no standby could take over."""
    primary, standby = pair.primary, pair.standby
    timeline = "select left(pg_walfile_name(pg_current_wal_lsn()), 8)"
    before = pair.sql(primary, timeline)
    pair.run("power-off", standby)
    pair.sql(primary, "insert into kept values (2)")
    pair.sql(primary, MEGABYTES.format(200))
    since = f"--since=@{int(time.time())}"
    pair.execute(primary, "pkill", "-KILL", "--oldest", "-x", "postgres")
    wait_for(lambda: "accepting" in pair.execute(primary, "pg_isready", status=None), "the recovery", every=0.5)
    assert (pair.sql(primary, timeline), pair.sql(primary, "select count(*) from kept")) == (before, "2")
    assert pair.execute(primary, "journalctl", since, f"--identifier=postgres-{INSTANCE}").count("redo starts") == 1
    pair.run("power-on", standby)
    wait_for_health(pair)


def test_a_switchover_outlasts_a_slow_shutdown(pair: RealLab) -> None:
    """repmgr#503: the command gave up during the shutdown, and left no primary."""
    primary, standby = pair.primary, pair.standby
    pair.execute(primary, "systemd-run", "--collect", "sh", "-c", DELAY_SHUTDOWN.replace("$", "$$"))
    pair.run("switchover", INSTANCE)
    assert pair.execute(primary, "sh", "-c", "cat /run/delayed; rm /run/delayed") == "yes"
    assert (pair.primary, pair.sql(standby, "table kept")) == (standby, "1")


@pytest.mark.parametrize("command", ["switchover", "standby"])
def test_a_switchover_does_not_wait_for_the_archiver(pair: RealLab, command: str) -> None:
    """patroni#1905: an ``archive_command`` that hung kept the old primary from stopping, and nothing took over."""
    primary, standby = pair.primary, pair.standby
    held = f"while test -e /run/hold; do sleep 0.2; done; {pair.sql(primary, 'show archive_command')}"
    pair.execute(primary, "touch", "/run/hold")
    pair.sql(primary, f"alter system set archive_command = '{held}'")
    pair.sql(primary, "select pg_reload_conf(), pg_sleep(1); insert into kept values (2); select pg_switch_wal()")
    switchover = pair.start(command, INSTANCE if command == "switchover" else primary)
    switchover.wait_for(lambda: pair.sql(standby, "select pg_is_in_recovery()") == "f", "the promotion")
    assert pair.execute(primary, "pgrep", "-f", "postgres: .* archive[r]")
    pair.execute(primary, "sh", "-c", f"sed -i /^archive_command/d {DATA}/postgresql.auto.conf; rm /run/hold")
    assert switchover.end() == 0, switchover.output
    assert (pair.primary, pair.sql(standby, "select count(*) from kept")) == (standby, "2")
    if command == "standby":
        pair.run("unstandby", primary)


def test_the_next_primary_archives_a_backlog(pair: RealLab) -> None:
    """The backlog exceeds ``wal_keep_size``, and outlasts checkpoints on both nodes around the failover."""
    primary, standby = pair.primary, pair.standby
    since = f"--since=@{int(time.time())}"

    def pass_checkpoints(*nodes: str) -> None:
        for node in nodes * 2:
            pair.sql(node, "checkpoint; select pg_sleep(6)")

    pair.execute("witness", "systemctl", "stop", "archive-repository")
    first = pair.sql(primary, "insert into kept values (2) returning pg_walfile_name(pg_current_wal_insert_lsn())")
    pair.sql(primary, "select pg_logical_emit_message(true, '', ''), pg_switch_wal() from generate_series(1, 24)")
    pass_checkpoints(primary, standby)
    pair.run("power-off", primary)
    wait_for(lambda: pair.sql(standby, "select pg_is_in_recovery()") == "f", "the promotion", every=0.5)
    pair.run("power-on", primary)
    is_paired = "select from pg_stat_replication where sync_state = 'sync'"
    wait_for(lambda: pair.sql(standby, f"select exists ({is_paired})") == "t", "the rejoin", every=1)
    pass_checkpoints(standby, primary)
    pair.execute("witness", "systemctl", "start", "archive-repository")
    is_released = (
        "select pg_current_wal_lsn() - restart_lsn < 1e8 from pg_replication_slots where slot_name ~ '^copy'"
    )
    wait_for(lambda: pair.sql(standby, is_released) == "t", "the slot", every=2)
    journal = pair.execute(standby, "journalctl", since, f"--unit=archive-keeper-{INSTANCE}")
    assert f"the archive lacked {first}" in journal
    assert "can't cross that gap" not in journal
