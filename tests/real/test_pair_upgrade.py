"""Pairs of earlier versions are updated while a client writes: node by node, or the first pairs with a pause."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real import client
from tests.real import test_deploy_upgrade as servers
from tests.real.bed.driver import BED, Bed
from tests.real.conftest import Watched
from tests.real.lab import AS_POSTGRES, CLUSTER, INSTANCE, NODES, UP_S, VIPS, RealLab, new_lab, wait_for
from tests.real.pairs import RECOMMENDED, remove_keys
from tests.real.test_deploy_pair import is_synchronous, new_pair_bed
from tests.real.test_healing import wait_for_redundancy
from tests.real.test_old_labs import PREVIOUS_RELEASE, install
from tests.real.test_pair_runbooks import power_on
from tests.topologies import CRASH_FAILOVER, HEALING, MAX_WAIT, add_weak_keys, spell_out_pair
from tuchanka.cluster.deployment.revision import REVISION
from tuchanka.services.node_package import HOME

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

FIRST_PAIRS = "445110cf"
LIST_PACKAGES = f"echo {HOME}/*/tuchanka"
RUNS_SINCE = "select pg_postmaster_start_time()"


def lose_primary(pair: RealLab) -> None:
    """Cut the primary's power, and let that node rejoin by itself."""
    lost, successor = pair.primary, pair.standby
    pair.run("power-off", lost)
    wait_for(lambda: pair.sql(successor, "select pg_is_in_recovery()") == "f", "the failover", every=0.5)
    pair.run("power-on", lost)
    wait_for_redundancy(pair, NODES, despite="change-unfinished")


def test_a_half_updated_pair_of_the_previous_release_fails_over_both_ways(watched: Watched, tmp_path: Path) -> None:
    assert watched
    (topology := tmp_path / "pair.toml").write_text(spell_out_pair(RECOMMENDED))
    with new_lab() as pair:
        released = RealLab(pair.folder, install(PREVIOUS_RELEASE, tmp_path))
        released.run("--topology", str(topology), "up", seconds=UP_S)
        old, new = pair.primary, pair.standby
        client.make_database(pair, old, "select")
        released.run("archive", "backup", INSTANCE)
        pair.sql(old, "create table archived as select 1")
        before_update = pair.sql(old, "select clock_timestamp()")
        with client.client(pair, [VIPS[INSTANCE]]) as writer:
            applying = pair.start("apply", "--yes", CLUSTER)
            applying.wait_for(lambda: applying.says("✓ update", new), "the standby's update")
            applying.kill()
            versions = json.loads(pair.run("plan", "--json", status=None).stdout)["versions"]
            assert versions[old]["revision"] < versions[new]["revision"] == REVISION
            pair.run("up", seconds=UP_S)  # ends the pause of the rejoin, which the killed command has left
            lose_primary(pair)
            lose_primary(pair)
            starts = [pair.sql(node, RUNS_SINCE) for node in NODES]
            pair.run("apply", "--yes", CLUSTER, seconds=UP_S)
            assert [pair.sql(node, RUNS_SINCE) for node in NODES] == starts
            assert not writer.lost(pair.primary)
        pair.run("plan")
        pair.run("archive", "restore", INSTANCE, "--at", before_update, "--aside", f"{new}:5499", seconds=UP_S)
        assert pair.execute(new, *AS_POSTGRES, "psql", "-XAtp5499", "-c", "table archived") == "1"


@pytest.fixture
def bed(tmp_path: Path) -> Iterator[Bed]:
    with new_pair_bed("old-pair", tmp_path) as made:
        text = remove_keys(made.file.read_text(), HEALING, MAX_WAIT, CRASH_FAILOVER, reason="that version lacks them")
        text = add_weak_keys(text)
        made.file.write_text(text)
        servers.deploy_release(made, install(FIRST_PAIRS, tmp_path))
        made.file.write_text(text.replace("fallback = true", "fallback = true, through_vip = true"))
        yield made


def test_the_first_pairs_start_by_their_old_marks_and_are_updated_with_a_pause(bed: Bed) -> None:
    sql = servers.as_lab(bed).sql
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    bed.run(*BED, "off", "pg2")
    sql("pg1", "create table alone as select 1")
    bed.run(*BED, "off", "pg1")
    power_on(bed, "pg1", "pg2")
    assert "running alone" in " ".join(bed.tuchanka("restore", "prod", "--dry-run").stdout.split())
    bed.tuchanka("up")
    bed.refuse("switchover", "shop", code="older-version")

    assert "stop the cluster" in bed.tuchanka("plan", check=False).stdout
    with servers.writing(bed):
        servers.kill_apply(bed, r"✓ update +pg")
        bed.tuchanka(*servers.APPLY)
    servers.assert_up_to_date(bed)
    assert {bed.on(node, LIST_PACKAGES).strip() for node in ("pg1", "pg2")} == {f"{HOME}/node/tuchanka"}
    servers.lose_the_primary(bed)
    assert (is_synchronous(bed), sql(servers.primary(bed), "table alone")) == (True, "1")
    (epoch,) = {bed.on(node, "cat /var/lib/tuchanka/pair/shop.epoch") for node in ("pg1", "pg2")}
    assert int(epoch) > 0
