from dataclasses import replace
from pathlib import Path

from tuchanka.cluster.contract.stack import machine_files
from tuchanka.manage.upgrade.new_version import with_instance
from tuchanka.topology.load import load, parse

ARCHIVE = Path(__file__).parents[3] / "tests/asynchronous/archive.toml"


def test_nothing_on_a_node_names_the_old_version_once_the_new_one_is_adopted():
    old = parse(f"postgresql = 15\n{ARCHIVE.read_text()}", "t")
    upgraded = replace(old.cluster("tuchanka2").instances[0], postgresql=17)
    topology = with_instance(old, upgraded)
    for node in topology.cluster("tuchanka2").nodes:
        files = machine_files(topology, node.name)
        assert not [path for path, file in files.items() if "postgresql/15" in path + file.content]
        assert files == machine_files(load(ARCHIVE), node.name)
    assert topology.cluster("tuchanka4") == old.cluster("tuchanka4")
