"""A standby that is behind, or away: no planned step loses a commit, and its WAL waits for it."""

import json
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.real.lab import ADDRESSES, AS_POSTGRES, CLUSTER, INSTANCE, RealLab, wait_for
from tests.real.runbooks import fill_in, read_commands
from tuchanka.node.postgres.discarded_wal import SAVED
from tuchanka.stacks.pacemaker.observe.readiness import ANYWAY

pytestmark = pytest.mark.lab

STACK = ("pacemaker", "corosync-qdevice", "corosync")
SLOTS = "select string_agg(slot_name, ' ') from pg_replication_slots"


@contextmanager
def without_replication(lab: RealLab, primary: str, standby: str) -> Iterator[None]:
    rule = f"ip daddr {ADDRESSES[standby]} tcp sport 5432 drop"
    lab.execute(
        primary, "nft", f"table inet lagging {{ chain out {{ type filter hook output priority 0; {rule}; }}; }}"
    )
    try:
        yield
    finally:
        lab.execute(primary, "nft", "delete table inet lagging")


def set_score(lab: RealLab, node: str, score: int) -> None:
    lab.execute(node, "crm_attribute", "--node", node, "--name", f"master-{INSTANCE}", "--update", str(score))


def status(lab: RealLab) -> str:
    return " ".join(lab.run("status", CLUSTER, status=None).stdout.split())


def test_after_a_clean_stop_no_standby_is_promoted_without_the_last_record(disturbed: RealLab) -> None:
    lab = disturbed
    primary, standby = lab.primary, lab.standby
    with without_replication(lab, primary, standby):
        lab.sql(primary, "create table unsent as select generate_series(1, 1000)")
        lab.execute(primary, "pcs", "node", "standby", primary)
        wait_for(lambda: "has no primary" in status(lab), "the demotion", every=0.3)
        set_score(lab, standby, 1000)  # as when the primary's last monitor still saw it connected
        wait_for(lambda: "lacks the last WAL of the primary" in status(lab), "the refusal", every=0.5)
        assert lab.sql(standby, "select pg_is_in_recovery()") != "f"
    lab.run("unstandby", primary, status=None)
    lab.repair()
    assert lab.sql(lab.primary, "select count(*) from unsent") == "1000"
    lab.sql(lab.primary, "drop table unsent")


@pytest.mark.long
def test_a_promotion_that_is_forced_names_what_it_has_lost(disturbed: RealLab) -> None:
    (promote,) = read_commands("emergencies.md", "A standby is not promoted")
    assert str(ANYWAY) in promote
    lab = disturbed
    primary, standby = lab.primary, lab.standby
    # An automatic ANALYZE would be a third commit.
    for statement in ("alter system set autovacuum = off", "select pg_reload_conf()"):
        lab.sql(primary, statement)
    ask = (*AS_POSTGRES, "psql", "-XAtc", "select pg_is_in_recovery()")  # a refused promotion restarts the server
    with without_replication(lab, primary, standby):
        for table in ("first", "second"):
            lab.sql(primary, f"create table lost_{table} ()")
        lab.sql(primary, "alter system reset autovacuum")  # for the next start
        lab.execute(primary, "pcs", "node", "standby", primary)
        wait_for(lambda: "is not promoted" in status(lab), "the withheld promotion", every=0.3)
        lab.execute(standby, *fill_in(promote, pg2=standby, **{"master-shop": f"master-{INSTANCE}"}))
        wait_for(lambda: lab.execute(standby, *ask, status=None) == "f", "the promotion", every=0.3)
    loss_shown = wait_for(lambda: status(lab).partition("lost in the failover: ")[2], "the finding", every=0.5)
    assert loss_shown.startswith("2 commits in")
    assert "CommitsLost" in lab.run("alarms", "--json", status=1).stdout
    for service in STACK:
        lab.execute(primary, "systemctl", "stop", service)
    lab.run("unstandby", primary)
    (loss,) = json.loads(lab.run("explain", "--since", "10m", "--json").stdout)[0]["lost"]
    assert (loss["commits"], loss["directory"].startswith(SAVED)) == (2, True)


def test_the_wal_of_a_standby_that_is_away_is_kept(disturbed: RealLab) -> None:
    lab = disturbed
    primary, standby = lab.primary, lab.standby
    for node, other in ((primary, standby), (standby, primary)):
        wait_for(lambda n=node, o=other: lab.sql(n, SLOTS) == f"copy_on_{o}", f"the slot on {node}", every=0.5)
    for service in STACK:
        lab.execute(standby, "systemctl", "stop", service)
    lab.sql(primary, "alter system set wal_keep_size = 0")
    try:
        lab.sql(primary, "select pg_reload_conf()")
        for _ in range(3):
            for statement in ("select pg_logical_emit_message(true, '', '')", "select pg_switch_wal()", "checkpoint"):
                lab.sql(primary, statement)
        steps = json.loads(lab.run("restore", standby, "--json").stdout)
    finally:
        lab.sql(primary, "alter system reset wal_keep_size")
        lab.sql(primary, "select pg_reload_conf()")
    assert steps[0]["action"] == "restart"
    redo = "select restart_lsn >= redo_lsn from pg_replication_slots, pg_control_checkpoint()"
    wait_for(lambda: lab.sql(primary, redo) == "t", "the slot at the last checkpoint", every=0.5)
