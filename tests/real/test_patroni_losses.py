"""Patroni after the loss of its only synchronous standby, two of five members of etcd, or a node's resources."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S, RealLab, new_lab, wait_for
from tests.real.pairs import start_pair
from tests.real.test_recovery import ARCHIVE, RESTORE, have_accident
from tests.stacks.patroni.clusters import EXAMPLE
from tests.topologies import ASYNCHRONOUS, add_keys
from tuchanka.node.guard.main import UNKNOWN
from tuchanka.topology.examples import locate_example

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

SYNC = "select sync_state from pg_stat_replication"
FORTY_SEGMENTS = "select pg_logical_emit_message(false, '', ''), pg_switch_wal() from generate_series(1, 40)"
VIP = "192.168.98.103"
WATCH_ONLY = """
nft "table ip only { chain output { type filter hook output priority 0;
    meta skuid root ip daddr != $0 tcp dport 2379 reject with tcp reset; }; }"
systemctl restart 'vip-manager@*'
"""
"""Restarts vip-manager, which can then reach only etcd's member at the address $0."""
MORE_NODES = """\
[clusters.tuchanka2.nodes]
tuchanka2c = { address = "192.168.98.13", site = "dc1" }
tuchanka2d = { address = "192.168.98.14", site = "dc2" }
"""


@contextmanager
def lab_with(folder: Path, old: str, new: str) -> Iterator[RealLab]:
    text = EXAMPLE.read_text(encoding="utf-8")
    assert old in text
    (folder / "patroni.toml").write_text(text.replace(old, new))
    with new_lab() as lab:
        lab.run("--topology", str(folder / "patroni.toml"), "up", seconds=UP_S)
        wait_for(lab.is_healthy, "a healthy cluster", every=1)
        yield lab


def test_commits_go_on_without_the_synchronous_standby_which_needs_no_copy(watched: Watched, tmp_path: Path) -> None:
    assert watched
    with lab_with(tmp_path, ASYNCHRONOUS, "synchronous.fallback = false\n") as lab:
        primary, standby = lab.primary, lab.standby
        lab.run("power-off", standby)
        lab.sql(primary, "create table orders as select 1 as n")
        assert "due to replication timeout" in lab.execute(primary, "journalctl", "-t", "postgres-krogan2")
        for statement in (FORTY_SEGMENTS, "checkpoint"):
            lab.sql(primary, statement)
        lab.run("restore", standby)
        wait_for(lambda: lab.sql(primary, SYNC) in {"sync", "quorum"} and lab.is_healthy(), "the standby", every=0.5)
        assert "basebackup" not in lab.execute(standby, "journalctl", "--boot")
        lab.sql(primary, "insert into orders values (2)")
        lab.run("power-off", primary)
        wait_for(lambda: lab.sql(standby, "select pg_is_in_recovery()") == "f", "the promotion", every=1)
        assert lab.sql(standby, "select count(*) from orders") == "2"


def test_the_vip_moves_although_vip_manager_watched_the_lost_primarys_etcd(watched: Watched, tmp_path: Path) -> None:
    """The case of vip-manager#194, where the new primary got the VIP only after a quarter of an hour."""
    assert watched
    with start_pair(EXAMPLE.read_text(encoding="utf-8"), tmp_path) as lab:
        primary, standby = lab.primary, lab.standby
        etcd = f"192.168.98.{11 + NODES.index(primary)}"
        lab.execute(standby, "sh", "-ec", WATCH_ONLY, etcd)
        watching = ("ss", "-Htnp", "state", "established", "dst", f"{etcd}:2379")
        wait_for(lambda: "vip-manager" in lab.execute(standby, *watching), "vip-manager's connection", every=1)
        lab.sql(primary, "create user app password 'app'")
        lab.execute(standby, "nft", "delete table ip only")
        lab.run("power-off", primary)
        write = "create temporary table written (); select 1"
        psql = ("psql", "-XAtqc", write, f"host={VIP} user=app password=app dbname=postgres connect_timeout=2")
        wait_for(lambda: lab.inside(*psql).stdout.strip() == "1", "a commit through the VIP", every=1)
        lab.run("restore", primary, seconds=UP_S)
        assert [node for node in NODES if lab.execute(node, "ip", "address", "show", "to", VIP)] == [standby]


def test_two_silent_members_of_five_hide_no_other_answer(watched: Watched, tmp_path: Path) -> None:
    assert watched
    with lab_with(tmp_path, "[clusters.tuchanka2.nodes]\n", MORE_NODES) as lab:
        primary = lab.primary
        off, *others = (node["name"] for node in lab.state()["nodes"] if node["name"] != primary)
        lab.run("power-off", off)
        lab.execute("witness", "pkill", "-STOP", "-x", "etcd")

        def shows_the_rest() -> bool:
            state = lab.state()
            against = {copy["node"]: [reason["kind"] for reason in copy["reasons"]] for copy in state["readiness"]}
            # The primary's node has the third vote, so the loss of that node would end the quorum.
            only_quorum = all(against[node] == ["quorum"] for node in others)
            return state["quorum"]["votes"] == 3 and state["coordinator"] in {primary, *others} and only_quorum

        wait_for(shows_the_rest, "three votes, a leader of etcd and two sound standbys", every=1)
        assert "3 of 5 votes" in lab.run("status", CLUSTER, status=1).stdout


@pytest.mark.parametrize("watchdog", ["required", "off"])
def test_a_primary_that_cannot_write_or_fork_is_replaced(watched: Watched, tmp_path: Path, watchdog: str) -> None:
    assert watched
    default = 'profile = "default"\nwatchdog = "automatic"'
    with lab_with(tmp_path, default, f'profile = "tight"\nwatchdog = "{watchdog}"') as lab:
        faults = [f"--fault={fault}" for fault in ("fork-bomb", "data-disk-full", "pgdata-read-only")]
        lab.run("test", *faults, "--target=primary", "--rounds=1", f"--out={tmp_path}/out", seconds=UP_S)
    trials = json.loads((tmp_path / "out/summary.json").read_text())["trials"]
    assert [(trial["recovered"], trial["dual_primary_s"]) for trial in trials] == 3 * [(True, 0)]
    assert UNKNOWN not in (tmp_path / "out/history.jsonl").read_text()


def test_three_nodes_acknowledge_no_commit_that_only_the_primary_has(watched: Watched, tmp_path: Path) -> None:
    assert watched
    third = 'patroni.profile = "tight"\nnodes.tuchanka2c = { address = "192.168.98.13", site = "dc4" }\n'
    text = add_keys(locate_example("patroni").read_text(), cluster=third) + ARCHIVE
    with start_pair(text, tmp_path) as lab:
        lab.run("archive", "backup", INSTANCE)
        lab.run(*RESTORE, have_accident(lab), seconds=UP_S)
        wait_for(lab.is_healthy, "a healthy cluster", every=1)
        primary = lab.primary
        standbys = [node["name"] for node in lab.state()["nodes"] if node["name"] != primary]
        for standby in standbys:
            lab.execute(standby, "systemctl", "stop", f"patroni@17-{INSTANCE}")
        wait_for(lambda: "tuchanka2" not in lab.sql(primary, "show synchronous_standby_names"), "Patroni", every=1)
        assert lab.sql(primary, "show synchronous_standby_names") != ""
        lab.run("restore", standbys[0])
        lab.sql(primary, "insert into orders values (4)")
        lab.run("up", seconds=UP_S)
