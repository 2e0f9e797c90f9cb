"""A synchronous pair from its creation by ``apply`` to its end; the tests share a lab, and build on each other."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real import client
from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, DATA, INSTANCE, NODES, UP_S, VIPS, RealLab, wait_for
from tests.real.pairs import RECOMMENDED, START, lose_standby, read_pair, run_with, start_pair

pytestmark = [pytest.mark.lab, pytest.mark.apart]

ASYNCHRONOUS = RECOMMENDED + "synchronous = false\n"  # apply makes the pair, and ends it


@pytest.fixture(scope="module")
def pair(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    """An asynchronous cluster that ``apply`` has made a pair with the commit fence, while a client wrote."""
    assert watched
    with start_pair(ASYNCHRONOUS, tmp_path_factory.mktemp("pair")) as lab:
        client.make_database(lab, NODES[0], "select")
        with client.client(lab, [VIPS[INSTANCE]]) as writer:
            run_with(lab, RECOMMENDED, "apply", "--yes", CLUSTER)
            assert not writer.lost(NODES[0], least=1)
        assert (read_pair(lab)["mode"], lab.primary) == ("synchronous", NODES[0])
        yield lab


def test_a_primary_that_clients_still_reach_acknowledges_nothing_after_the_failover(
    pair: RealLab, tmp_path: Path
) -> None:
    pair.run("test", "--fault", "cut-from-cluster", "--target", "primary", "--out", str(tmp_path), seconds=UP_S)
    (trial,) = json.loads((tmp_path / "summary.json").read_text())["trials"]
    checks = {check["name"]: check["outcome"] for check in trial["checks"]}
    assert (checks["one history"], checks["commits"], trial["lost"]) == ("kept", "kept", 0)
    assert pair.state()["fenced"][-1]["how"].startswith("commit-fence")


def test_a_stale_standby_is_not_promoted_and_the_sole_primary_needs_no_witness(pair: RealLab) -> None:
    primary, standby = lose_standby(pair)
    assert f"has been running alone on {primary} since" in read_pair(pair)["says"]
    keeper = ("journalctl", "--boot", "--identifier=pair-keeper")
    qdevice = ("systemctl", "is-active", "corosync-qdevice")
    wait_for(lambda: "inactive" in pair.execute(primary, *qdevice, status=None), "the keeper's own vote", every=0.5)
    pair.run("power-off", "witness")
    pair.sql(primary, "select pg_sleep(3); insert into alone values (2)")
    assert pair.state()["quorum"]["quorate"]

    pair.run("power-off", primary)
    pair.run("power-on", "witness", standby)
    pair.execute(standby, *START)
    promote = ("crm_attribute", "--node", standby, "--name", f"master-{INSTANCE}", "--update", "1000000")

    def is_refused() -> bool:
        pair.execute(standby, *promote, status=None)
        return "may lack acknowledged commits" in pair.execute(standby, *keeper)

    wait_for(is_refused, "the refusal of a forced promotion", every=1)
    assert f"is waiting for {primary}" in read_pair(pair)["says"]
    pair.run("up", seconds=UP_S)
    assert (pair.primary, pair.sql(standby, "select count(*) from alone")) == (primary, "2")


@pytest.mark.long
def test_only_force_promotes_the_other_copy_and_names_the_loss(pair: RealLab) -> None:
    primary, standby = lose_standby(pair)
    pair.execute(primary, "sh", "-ec", f"mv /{DATA} /{DATA}.lost; sync /{DATA}.lost/..")
    pair.run("power-off", primary)
    pair.run("power-on", primary)
    wait_for(lambda: pair.is_booted(primary), "the boot", every=0.5)
    for words in (("up",), ("restore", CLUSTER, "--yes")):
        assert primary in pair.refuse(*words, code="start-would-lose-commits")
    assert "after WAL position" in pair.run("restore", CLUSTER, "--force", "--dry-run").stdout
    pair.run("restore", CLUSTER, "--force", "--yes", seconds=UP_S)
    assert (pair.primary, read_pair(pair)["mode"]) == (standby, "synchronous")


@pytest.mark.long
def test_apply_makes_the_pair_asynchronous_again_and_leaves_nothing(pair: RealLab) -> None:
    primary = pair.primary
    with client.client(pair, [VIPS[INSTANCE]]) as writer:
        run_with(pair, ASYNCHRONOUS, "apply", "--yes", CLUSTER)
        assert not writer.lost(primary, least=1)
    assert (pair.primary, pair.sql(primary, "show synchronous_standby_names")) == (primary, "")
    for node in NODES:
        assert pair.execute(node, "find", "/var/lib/tuchanka/pair", "/run/tuchanka-pair", "-type", "f") == ""
    pair.run("plan")
