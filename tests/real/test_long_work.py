"""A restore of a big, busy database: its copy outlives the command, and slow work is not given up."""

import json
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from tests.real.lab import CLUSTER, DATA, INSTANCE, RealLab, wait_for
from tests.real.test_restore_methods import fail_over, restored

pytestmark = pytest.mark.lab

# Lets the process that replays WAL run for a moment every 1.5 s.
SLOW_REPLAY = """
while (1) {
    my @pids = `pgrep -f '^postgres: [^ ]*: startup'` =~ /(\\d+)/g;
    kill STOP => @pids; select undef, undef, undef, @pids ? 1.5 : 0.01;
    kill CONT => @pids; select undef, undef, undef, 0.001;
}
"""


def find_work(lab: RealLab, node: str) -> list[dict[str, Any]]:
    """Return the node's work; a node that answers too late shows none."""

    def find_answer() -> list[dict[str, Any]]:
        (state,) = json.loads(lab.run("status", CLUSTER, "--json", status=None).stdout)
        return [seen for seen in state["nodes"] if seen["name"] == node and not seen["silent"]]

    return list(wait_for(find_answer, f"an answer of {node}")[0]["work"])


def plan_actions(lab: RealLab, node: str) -> list[str]:
    return [step["action"] for step in json.loads(lab.run("restore", node, "--dry-run", "--json").stdout)]


@contextmanager
def abandoned_copy(lab: RealLab, node: str) -> Iterator[None]:
    """Hang up on a restore during its copy; the copy is frozen inside the block."""
    for service in ("pacemaker", "corosync-qdevice", "corosync"):
        lab.execute(node, "systemctl", "stop", service)
    lab.execute(node, "rm", "-rf", f"/{DATA}")
    restore = lab.start("restore", node, "--max-rate=3MB")
    restore.wait_for(lambda: restore.says("left (limit 3.0 MiB/s)"), "progress in the pipe")
    lab.execute(node, "pkill", "-STOP", "--oldest", "--exact", "pg_basebackup")
    try:
        restore.process.send_signal(signal.SIGHUP)
        assert restore.end() != 0
        yield
    finally:
        lab.execute(node, "pkill", "-CONT", "--exact", "pg_basebackup", status=None)


def wait_for_slot(lab: RealLab, node: str) -> None:
    """Wait for the monitor that creates the other copy's slot on a node that has just started."""
    wait_for(lambda: lab.sql(node, "select slot_name from pg_replication_slots"), f"the slot on {node}", every=0.5)


def recycle_wal(lab: RealLab, primary: str) -> None:
    """Have the primary remove all WAL that no slot holds."""
    lab.sql(primary, "alter system set wal_keep_size = 0")
    try:
        lab.sql(primary, "select pg_reload_conf()")
        for _ in range(3):
            for statement in ("select pg_logical_emit_message(true, '', '')", "select pg_switch_wal()", "checkpoint"):
                lab.sql(primary, statement)
    finally:
        lab.sql(primary, "alter system reset wal_keep_size")
        lab.sql(primary, "select pg_reload_conf()")


def test_a_copy_outlives_its_terminal_and_the_next_restore_attaches(disturbed: RealLab) -> None:
    lab, node = disturbed, disturbed.standby
    with abandoned_copy(lab, node):
        (work,) = find_work(lab, node)
        assert (work["kind"], work["instance"], work["max_rate"]) == ("copy", INSTANCE, 3 << 20)
        assert 0 < work["done_bytes"] <= work["total_bytes"]
        assert plan_actions(lab, node) == ["attach"]
        again = lab.start("restore", node)
        again.wait_for(lambda: again.says(f"copy of {INSTANCE}:"), "the progress of the same copy")
    assert again.end() == 0, again.output
    assert "copy the data" not in again.output
    assert lab.state()["problems"] == []


@pytest.mark.long
def test_the_wal_since_a_copy_began_is_kept_until_the_standby_streams(disturbed: RealLab) -> None:
    lab, node, primary = disturbed, disturbed.standby, disturbed.primary
    wait_for_slot(lab, primary)
    with abandoned_copy(lab, node):
        recycle_wal(lab, primary)
    wait_for(lambda: not find_work(lab, node), "the end of the unattended copy", every=0.5)
    recycle_wal(lab, primary)
    assert plan_actions(lab, node)[0] == "restart"
    assert "copy the data" not in lab.run("restore", node).stderr


@pytest.mark.long
def test_a_primary_with_unreplicated_rows_is_rewound_and_the_wal_for_that_is_kept(disturbed: RealLab) -> None:
    lab = disturbed
    wait_for_slot(lab, lab.standby)
    node, primary = fail_over(lab, lose=5000)
    recycle_wal(lab, primary)
    planned = lab.run("restore", node, "--dry-run").stdout
    assert "with pg_rewind" in planned
    assert "never replicated" in planned
    # The free space depends on what earlier tests have written.
    assert "keep a copy of the old data" in planned or "the old data is not kept" in planned
    steps = lab.run("restore", node).stderr
    assert "with pg_rewind" in steps
    assert "copy the data" not in steps
    restored(lab, node, primary)


@pytest.mark.long
def test_a_standby_that_replays_for_minutes_is_not_copied(disturbed: RealLab) -> None:
    """The replay is slowed for 200 s, which is longer than any wait without progress."""
    lab, node, primary = disturbed, disturbed.standby, disturbed.primary
    lab.sql(node, "select pg_wal_replay_pause()")
    lab.sql(primary, "create table replayed as select generate_series(1, 6000000)")
    end = lab.sql(primary, "select pg_current_wal_flush_lsn()")
    wait_for(lambda: lab.sql(node, f"select pg_last_wal_receive_lsn() >= '{end}'") == "t", "the receipt of the WAL")
    lab.run("power-off", node)
    lab.run("power-on", node)
    resume = "ExecStopPost=-/usr/bin/pkill -CONT -x postgres"
    slow = ("systemd-run", "--collect", "--unit=slow-replay", "-p", "RuntimeMaxSec=200", "-p", resume)
    lab.execute(node, *slow, "perl", "-e", SLOW_REPLAY)
    try:
        restore = lab.start("restore", node)
        assert restore.end() == 0, restore.output
        assert lab.execute(node, "systemctl", "is-active", "slow-replay", status=None) != "active", "too little WAL"
    finally:
        lab.execute(node, "systemctl", "stop", "slow-replay", status=None)
        lab.sql(primary, "drop table replayed")
    assert "copy the data" not in restore.output
