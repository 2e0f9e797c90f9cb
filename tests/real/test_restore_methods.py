"""What a restore chooses for data of every kind, and that it works; also where nothing of a cluster is left."""

import pytest

from tests.real.lab import AS_POSTGRES, CLUSTER, DATA, RealLab, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

CUT = """table inet cut {
    chain out { type filter hook output priority 0; oif != lo tcp sport 5432 drop; }
    chain in { type filter hook input priority 0; iif != lo tcp dport 5432 drop; }
}"""
SENDERS = "select pid from pg_stat_replication"
ROWS = "select count(*) from rows"
INSERT = "insert into rows select generate_series(1, {})"


def rows(lab: RealLab, node: str) -> str:
    return lab.sql(node, ROWS)


def wait_for_promotion(lab: RealLab, node: str) -> None:
    def is_promoted() -> bool:
        (instance,) = lab.state()["instances"]
        return [copy["node"] for copy in instance["copies"] if copy["role"] == "primary"] == [node]

    wait_for(lambda: lab.sql(node, "select pg_is_in_recovery()") == "f", "a promotion", every=0.5)
    wait_for(is_promoted, "Pacemaker's record of the promotion", every=0.5)


def wait_for_rows(lab: RealLab, standby: str, primary: str) -> None:
    end = lab.sql(primary, "select pg_current_wal_flush_lsn()")
    wait_for(lambda: lab.sql(standby, f"select pg_last_wal_replay_lsn() >= '{end}'") == "t", "the replay", every=0.2)
    assert rows(lab, standby) == rows(lab, primary)


def fail_over(lab: RealLab, *, lose: int = 0) -> tuple[str, str]:
    """Cut the primary's power, with rows that no standby received; return the lost node and the new primary."""
    primary, standby = lab.primary, lab.standby
    lab.sql(primary, "create table if not exists rows (i int)")
    lab.sql(primary, INSERT.format(10))
    wait_for_rows(lab, standby, primary)
    if lose:
        # No standby is promoted that was seen disconnected. A stopped WAL sender does not time out.
        lab.execute(primary, "sh", "-c", 'kill -STOP "$@"', "kill", *lab.sql(primary, SENDERS).split())
        lab.execute(primary, "nft", CUT)
        lab.sql(primary, INSERT.format(lose))
    lab.run("power-off", primary)
    wait_for_promotion(lab, standby)
    lab.sql(standby, INSERT.format(1))
    return primary, standby


def restored(lab: RealLab, node: str, primary: str) -> None:
    """The node is a standby with the primary's data; nothing of the restore is left behind."""
    assert lab.state()["problems"] == []
    assert (lab.primary, lab.standby) == (primary, node)
    wait_for_rows(lab, node, primary)
    assert lab.execute(node, "ls", f"/{DATA}/..").split() == ["krogan2"]
    assert lab.sql(primary, "select count(*) from pg_roles where rolname like 'rewinder%'") == "0"
    assert "standby.signal" in lab.execute(node, "ls", f"/{DATA}")


def test_a_standby_that_lost_power_is_restarted(disturbed: RealLab) -> None:
    lab = disturbed
    primary, node = lab.primary, lab.standby
    lab.sql(primary, "create table if not exists rows (i int)")
    lab.run("power-off", node)
    lab.sql(primary, INSERT.format(100))
    steps = lab.run("restore", node, "--dry-run").stdout
    assert "keep the data as it is" in steps
    assert "part of the primary's history" in steps
    lab.run("restore", node)
    restored(lab, node, primary)


def test_lost_commits_are_rewound_only_after_a_confirmation(disturbed: RealLab) -> None:
    lab = disturbed
    node, primary = fail_over(lab, lose=7)
    for words in (["restore", node], ["restore", CLUSTER], ["up", CLUSTER]):
        assert f"commits of krogan2 that only {node} has" in lab.refuse(*words, code="not-confirmed", status=2)
    assert "with 7 rows" in lab.execute(node, "restore", status=2)
    assert "with 7 rows" in lab.run("restore", node, "--yes").stderr
    restored(lab, node, primary)


def test_after_an_interrupted_rewind_the_data_is_copied(disturbed: RealLab) -> None:
    lab = disturbed
    node, primary = fail_over(lab, lose=5000)
    lab.run("power-on", node)
    # An unfinished pg_rewind looks like this, and so the data is worth nothing.
    lab.execute(node, "touch", f"/{DATA}.rewinding")
    steps = lab.run("restore", node, "--dry-run").stdout
    assert "an interrupted restore" in steps
    assert "copy the data from" in steps
    assert "the old data is kept until the standby streams" in steps
    restore = lab.start("restore", node)
    kept = lab.on_disk(node, f"{DATA}.old")
    restore.wait_for(kept.exists, "the old data aside")
    assert restore.end() == 0, restore.output
    restored(lab, node, primary)


def test_a_tablespace_is_rewound_copied_and_kept_with_the_data(disturbed: RealLab) -> None:
    lab = disturbed
    for node in (lab.primary, lab.standby):
        lab.execute(node, "install", "-d", "-o", "postgres", "-g", "postgres", "-m", "700", "/srv/fast")
        lab.execute(node, "sync", "--file-system", "/srv/fast")
    lab.sql(lab.primary, "create tablespace fast location '/srv/fast'")
    lab.sql(lab.primary, "drop table if exists rows; create table rows (i int) tablespace fast")
    try:
        node, primary = fail_over(lab, lose=5000)
        assert "with pg_rewind" in lab.run("restore", node, "--dry-run").stdout
        lab.run("restore", node)
        restored(lab, node, primary)
        lab.run("power-off", node)
        lab.run("power-on", node)
        # The disk of the data is a new one; that of the tablespace has outlived it.
        lab.execute(node, "sh", "-c", "find /var/lib/postgresql -mindepth 1 -delete; chown root: /var/lib/postgresql")
        lab.run("restore", node)
        restored(lab, node, primary)
        assert lab.execute(node, "sh", "-c", "ls /srv/fast").startswith("PG_17_")
    finally:
        for statement in ("drop table rows", "drop tablespace fast"):
            lab.sql(lab.primary, statement)


def test_a_second_primary_is_not_taken_for_the_one_that_was_lost(disturbed: RealLab) -> None:
    lab = disturbed
    node, primary = fail_over(lab)
    lab.run("power-on", node)
    pg_ctl = (*AS_POSTGRES, "/usr/lib/postgresql/17/bin/pg_ctl", "-s", "-w", "-l", "/dev/null")
    lab.execute(node, *pg_ctl, "-D", "/etc/postgresql/17/krogan2", "-o", "-c autovacuum=off", "start")
    lab.sql(node, INSERT.format(1000))
    for options in ((), ("--force",)):
        said = lab.refuse("restore", node, *options, code="unmanaged-primary")
        assert "1 transaction with 1000 rows" in said
    lab.execute(node, *pg_ctl, "-D", f"/{DATA}", "stop")
    assert "1 transaction with 1000 rows" in lab.refuse("restore", node, code="only-copy")
    lab.run("restore", node, "--force")
    restored(lab, node, primary)


def test_of_a_cluster_that_lost_everything_the_most_advanced_copy_goes_first(disturbed: RealLab) -> None:
    lab = disturbed
    old, newest = fail_over(lab, lose=5000)
    expected = rows(lab, newest)
    lab.run("power-off", newest)
    steps = lab.run("restore", CLUSTER, "--dry-run").stdout
    assert f"bring {newest} up first" in steps
    assert f"{old} is on the older timeline" in steps
    assert "--yes" in lab.refuse("restore", CLUSTER, code="not-confirmed", status=2)
    lab.run("restore", CLUSTER, "--yes")
    restored(lab, old, newest)
    assert rows(lab, newest) == expected
