"""The commands on the nodes: shell and Python that anybody can read."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.render.test_default import TOPOLOGY
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.node.restore.node_state import read_settings
from tuchanka.node.restore_cli import SETTINGS
from tuchanka.topology.types import Cluster

NODES = [(cluster, node.name) for cluster in TOPOLOGY.clusters for node in cluster.nodes]
FILES = {
    f"{node}-{command}": machine_files(TOPOLOGY, node)[f"/usr/local/bin/{command}"]
    for _, node in NODES
    for command in ("mon", "restore")
}


@pytest.mark.parametrize("name", FILES)
def test_they_are_programs_and_shell(name: str):
    file = FILES[name]
    assert (file.mode, file.owner) == (0o755, "root")
    done = subprocess.run(["sh", "-n"], input=file.content, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.skipif(shutil.which("shellcheck") is None, reason="no shellcheck on this host")
def test_shellcheck_finds_nothing(tmp_path: Path):
    for name, file in FILES.items():
        (tmp_path / name).write_text(file.content)
    done = subprocess.run(["shellcheck", *tmp_path.iterdir()], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, "")


def test_the_witness_has_none_of_them():
    assert TOPOLOGY.witness
    assert not [path for path in machine_files(TOPOLOGY, TOPOLOGY.witness.name) if "/usr/local" in path]


@pytest.mark.parametrize(("cluster", "node"), NODES, ids=[node for _, node in NODES])
def test_restore_knows_the_nodes_instances_and_the_addresses_of_the_others(cluster: Cluster, node: str):
    files = machine_files(TOPOLOGY, node)
    settings = read_settings(files[SETTINGS].content)
    assert (settings.node, settings.cluster) == (node, cluster.name)
    assert [(kept.name, kept.port, kept.others) for kept in settings.instances] == [
        (
            instance.name,
            instance.port,
            {name: str(cluster.node(name).address) for name in instance.nodes if name != node},
        )
        for instance in cluster.instances
        if node in instance.nodes
    ]
    assert str(cluster.node(node).address) not in files[SETTINGS].content
