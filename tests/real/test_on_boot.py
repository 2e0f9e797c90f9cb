"""With ``start_on_boot`` nobody has to start a cluster whose nodes have booted, and no commit is lost by that."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, DATA, NODES, UP_S, RealLab, new_lab, wait_for
from tests.real.pairs import EXAMPLE, lose_standby, read_pair
from tests.real.test_pair_promise import MARKS
from tests.topologies import NO_HEALING, add_keys
from tuchanka.topology.load import default_text

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]


def test_nodes_that_were_rebooted_in_turn_serve_again_by_themselves(watched: Watched, tmp_path: Path) -> None:
    assert watched
    topology, folder = tmp_path / "on-boot.toml", tmp_path / "report"
    table = f"[clusters.{CLUSTER}]\n"
    topology.write_text(default_text().replace(table, f"{table}start_on_boot = true\n"))
    with new_lab() as lab:
        lab.run("--topology", str(topology), "up", CLUSTER, seconds=900)
        lab.run("test", CLUSTER, "--fault", "reboots-in-turn", "--out", str(folder), seconds=600)
        (trial,) = json.loads((folder / "summary.json").read_text(encoding="utf-8"))["trials"]
        assert (trial["recovered"], trial["dual_primary_s"]) == (True, 0)


@pytest.fixture(scope="module")
def pair(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    topology, table = tmp_path_factory.mktemp("pair") / "pair.toml", f"[clusters.{CLUSTER}]\n"
    manual = add_keys(EXAMPLE, cluster=NO_HEALING)  # start_on_boot is the choice of those who rejoin nodes by hand
    topology.write_text(manual.replace(table, f"{table}start_on_boot = true\n"))
    with new_lab() as lab:
        lab.run("--topology", str(topology), "up", seconds=UP_S)
        yield lab


def wait_for_journal(pair: RealLab, node: str, words: str) -> None:
    journal = ("journalctl", "--boot", "--unit=tuchanka-on-boot")
    wait_for(lambda: words in pair.execute(node, *journal, status=None), f"{words!r} on {node}", every=2)


def wait_for_mode(pair: RealLab, mode: str) -> None:
    wait_for(lambda: read_pair(pair)["mode"] == mode, f"a pair that is {mode}", seconds=UP_S, every=2)


def test_a_pair_starts_after_a_blackout(pair: RealLab) -> None:
    pair.run("power-off", *NODES)
    pair.run("power-on", *NODES)
    wait_for_mode(pair, "synchronous")


def test_a_standby_that_boots_behind_a_firewall_gets_no_vote(pair: RealLab) -> None:
    primary, standby = lose_standby(pair)
    chains = (
        f"chain {hook} {{ type filter hook {hook} priority 0; udp dport 5405 drop; }};"
        for hook in ("input", "output")
    )
    pair.execute(primary, "nft", f"table inet cut {{ {' '.join(chains)} }}")
    pair.run("power-on", standby)
    wait_for_journal(pair, standby, "check UDP port 5405")
    assert not pair.execute(standby, "journalctl", "-qb", "--unit=pacemaker", "--unit=corosync-qdevice")
    pair.sql(primary, "insert into alone values (2)")
    pair.execute(primary, "nft", "delete table inet cut")
    wait_for_mode(pair, "synchronous")
    assert pair.primary == primary


def test_a_sole_copy_starts_alone_unless_it_was_reverted(pair: RealLab) -> None:
    primary, standby = lose_standby(pair)
    pair.run("power-off", primary)
    pair.run("power-on", primary)
    pair.execute(primary, "systemctl", "stop", "tuchanka-on-boot", "corosync")
    pair.execute(primary, "tar", "-C/", "-cf", "/root/snapshot.tar", DATA, MARKS)
    pair.execute(primary, "systemctl", "start", "tuchanka-on-boot")
    wait_for_mode(pair, "alone")
    pair.run("power-on", standby)
    wait_for_mode(pair, "synchronous")
    pair.sql(primary, "insert into alone values (2)")
    pair.run("power-off", *NODES)
    pair.run("power-on", primary)
    wait_for_journal(pair, primary, f"waiting for {standby}")
    pair.execute(primary, "systemctl", "stop", "tuchanka-on-boot", "corosync")
    pair.execute(
        primary, "sh", "-ec", f"cd /; rm -r {DATA} {MARKS}; tar -xf /root/snapshot.tar; sync -f {DATA} {MARKS}"
    )
    pair.run("power-off", primary)
    pair.run("power-on", *NODES)
    for node in NODES:
        wait_for_journal(pair, node, f"{primary} was running alone, but {standby} has been in service")
        assert pair.execute(node, "systemctl", "is-active", "pacemaker", status=None) == "inactive"
    pair.run("restore", CLUSTER, "--force", "--yes", seconds=UP_S)
    assert (pair.primary, pair.sql(standby, "select count(*) from alone")) == (standby, "2")
