"""A pair that the release has made is brought up to date by one ``apply``, while a client writes."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real import client
from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S, VIPS, RealLab, new_lab, wait_for
from tests.real.test_old_labs import install
from tests.real.test_pair import PAIR, lose_standby, read_pair

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

RELEASED = "445110cf"
RUNS_SINCE = "select pg_postmaster_start_time()"


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return install(RELEASED, tmp_path_factory.mktemp("released"))


@pytest.fixture
def pair(watched: Watched, released: Path, tmp_path: Path) -> Iterator[RealLab]:
    assert watched
    topology = tmp_path / "pair.toml"
    topology.write_text(PAIR.replace('"fast"', '"steady"'))
    with new_lab() as lab:
        RealLab(lab.folder, released).run("--topology", str(topology), "up", seconds=UP_S)
        client.make_database(lab, lab.primary, "select")
        yield lab


def lose_primary(pair: RealLab) -> None:
    lost, successor = pair.primary, pair.standby
    pair.run("power-off", lost)
    wait_for(lambda: pair.sql(successor, "select pg_is_in_recovery()") == "f", "the failover", every=0.5)
    pair.run("restore", lost, seconds=UP_S)
    assert read_pair(pair)["mode"] == "synchronous"


def test_a_synchronous_pair_is_updated_and_dates_its_marks(pair: RealLab) -> None:
    with client.client(pair, [VIPS[INSTANCE]]) as writer:
        pair.run("apply", "--yes", CLUSTER, seconds=UP_S)
        lose_primary(pair)
        assert not writer.lost(pair.primary)
    (epoch,) = {pair.execute(node, "cat", f"/var/lib/tuchanka/pair/{INSTANCE}.epoch") for node in NODES}
    assert int(epoch) > 0


def test_a_node_that_is_running_alone_is_updated_and_pairs_with_its_old_peer(pair: RealLab) -> None:
    primary, standby = lose_standby(pair)
    wait_for(lambda: "own-vote" in pair.execute(primary, "ls", "/run/tuchanka-pair"), "the keeper's vote", every=1)
    since = pair.sql(primary, RUNS_SINCE)
    with client.client(pair, [VIPS[INSTANCE]]) as writer:
        assert f"applied, except on {standby}" in pair.run("apply", "--yes", CLUSTER, seconds=UP_S).stdout
        assert '"blocked": ""' in pair.execute(primary, "cat", f"/run/tuchanka-pair/{INSTANCE}/report")
        pair.run("restore", standby, seconds=UP_S)
        assert pair.sql(primary, RUNS_SINCE) == since
        lose_primary(pair)
        pair.run("apply", "--yes", CLUSTER, seconds=UP_S)
        assert not writer.lost(pair.primary)
    pair.run("plan")
