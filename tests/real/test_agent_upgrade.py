"""Nodes whose agent is a patched PAF get tuchanka's own agent one by one, and fail over in each mixed state."""

import json
import re
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.real import client
from tests.real.conftest import Watched
from tests.real.lab import UP_S, RealLab, new_lab, wait_for
from tests.real.pairs import HEALING
from tests.real.test_healing import ask, wait_for_redundancy
from tests.real.test_old_labs import install
from tuchanka.stacks.pacemaker.render.helpers import FOLDER
from tuchanka.topology.load import load

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

TABLE = "[clusters.tuchanka3.nodes]\n"
THREE = (ROOT / "examples/three-sites.toml").read_text().replace('"fast"', '"steady"')
TOPOLOGIES = {"three": THREE.replace(TABLE, f"[clusters.tuchanka3]\n{HEALING}{TABLE}")}
"""test_pair_upgrade.py has two nodes."""


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return install("8425ae85", tmp_path_factory.mktemp("released"))


def fail_over(lab: RealLab, nodes: tuple[str, ...], primary: str) -> str:
    lab.run("power-off", primary)
    others = [node for node in nodes if node != primary]
    wait_for(
        lambda: "f" in [ask(lab, node, "select pg_is_in_recovery()") for node in others], "the failover", every=1
    )
    lab.run("power-on", primary)
    return wait_for_redundancy(lab, nodes, despite="change-unfinished")


def update_next_node(lab: RealLab, cluster: str) -> None:
    applying = lab.start("apply", "--yes", cluster)
    applying.wait_for(lambda: applying.says("✓ update", cluster), "a node's update")
    applying.kill()


def list_resources(lab: RealLab, node: str) -> list[str]:
    """Return the resources and their parameters. A change of these, unlike that of a timeout, restarts a server."""
    return re.findall(r"<(?:clone|primitive|nvpair) .*", lab.execute(node, "cibadmin", "-Q", "--scope=resources"))


@pytest.mark.parametrize("size", TOPOLOGIES)
def test_mixed_nodes_fail_over_and_lose_no_commit(watched: Watched, released: Path, size: str, tmp_path: Path):
    assert watched
    file = tmp_path / "old.toml"
    file.write_text(TOPOLOGIES[size])
    (cluster,) = load(file).clusters
    (instance,) = cluster.instances
    nodes, primary, vip = instance.nodes, instance.home, str(instance.primary_vip.address)
    with new_lab() as lab:
        RealLab(lab.folder, released).run("--topology", str(file), "up", seconds=UP_S)
        client.make_database(lab, primary, "select")
        resources = list_resources(lab, primary)
        with client.client(lab, [vip]) as writer:
            for left in range(len(nodes) - 1, 0, -1):
                update_next_node(lab, cluster.name)
                assert sum("paf" in lab.execute(node, "ls", FOLDER) for node in nodes) == left
                primary = fail_over(lab, nodes, fail_over(lab, nodes, primary))
            lab.run("apply", "--yes", cluster.name, seconds=UP_S)
            assert not writer.lost(primary)
        assert not any("paf" in lab.execute(node, "ls", FOLDER, "/etc/systemd/system") for node in nodes)
        assert list_resources(lab, primary) == resources
        assert f"host={vip} " in lab.sql(primary, "show primary_conninfo")
        assert json.loads(lab.run("plan", "--json").stdout)["differences"] == []
