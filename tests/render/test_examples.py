"""Every example: nothing to say against it but what it is there to show."""

import tomllib
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import reduce
from operator import getitem
from pathlib import Path
from typing import Any

import pytest

from tuchanka.base.errors import TopologyError
from tuchanka.manage.install.machines import tree
from tuchanka.manage.lint.topology import lint
from tuchanka.node.restore_cli import SETTINGS
from tuchanka.topology.failover import ALL
from tuchanka.topology.load import build_topology, load

FOLDER = Path(__file__).parents[2] / "examples"
EXAMPLES = sorted(FOLDER.glob("*.toml"))


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda path: path.stem)
def test_the_lint_finds_nothing(example: Path):
    topology = load(example)
    said = lint(topology)
    if topology.on_servers:  # only the user can name a passphrase and a receiver
        assert [problem.where for problem in said[-2:]] == ["archive", "notify"]
        said = said[:-2]
    assert [one for one in said if one.severity == "error"] == []
    # With two nodes a commit can't wait for a standby without depending on it.
    lossy = [cluster for cluster in topology.clusters if len(cluster.nodes) == 2]
    keys = [one.where.removesuffix(".synchronous.fallback") for one in said]  # a synchronous pair's promise is stated
    assert keys == [f"clusters.{c.name}.instances.{i.name}" for c in lossy for i in c.instances]


def test_of_a_stock_cluster_nothing_is_ours_but_what_the_lab_needs():
    stock = load(FOLDER / "stock.toml")
    files = tree(stock)
    ours = tree(replace(stock, helpers=ALL))
    differing = {path for path in {*files, *ours} if files.get(path) != ours.get(path)}
    # All of it is files that aren't there, but for the instance's script, which names PAF's own agent, and the time
    # that a lost node is waited for: nobody kills a frozen corosync.
    timed = ("systemd/system/corosync.service.d/died.conf", "corosync/corosync.conf", "default/corosync-qdevice")
    died = {f"nodes/{node.name}/etc/{path}" for node in stock.clusters[0].nodes for path in timed}
    inside = {path for path in files if path.endswith("/around-postgres.conf")}  # PostgreSQL has no unit of its own
    # The stock agent ends no consumer that delays a stop, so consumers keep the cluster's short timeouts.
    inside |= {path for path in files if path.endswith("/postgresql.conf")}
    assert differing & set(files) == {"pcs/tuchanka2/00-cluster.sh", "pcs/tuchanka2/01-krogan2.sh"} | died | inside
    script = files["pcs/tuchanka2/00-cluster.sh"]
    assert script.replace("4620ms", "4300ms") == ours["pcs/tuchanka2/00-cluster.sh"] != script
    assert " ocf:heartbeat:pgsqlms " in files["pcs/tuchanka2/01-krogan2.sh"]
    left = {path for path, text in files.items() if "ocf:tuchanka" in text or "/etc/tuchanka" in path}
    # A node's restore, the recorder and the monitor are no helpers: none acts by itself.
    assert {f"/{path.split('/', 2)[2]}" for path in left} == {
        SETTINGS,
        "/etc/tuchanka/events.json",
        "/etc/tuchanka/monitor.json",
    }


def test_examples_can_stand_beside_each_other_and_the_built_in_one():
    topologies = [load(None), *map(load, EXAMPLES)]
    assert len({one.name for one in topologies}) == len({one.network.subnet for one in topologies}) == len(topologies)


def test_three_sites_and_seven_nodes_without_a_witness():
    three, seven = (load(FOLDER / f"{name}.toml") for name in ("three-sites", "seven-nodes"))
    assert three.witness is seven.witness is None
    assert [len(cluster.nodes) for cluster in (*three.clusters, *seven.clusters)] == [3, 7]
    assert [len(cluster.instances) for cluster in seven.clusters] == [2]


def list_keys(table: dict[str, Any], path: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    for key, value in table.items():
        yield (*path, key)
        if isinstance(value, dict):
            yield from list_keys(value, (*path, key))


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda path: path.stem)
def test_no_key_repeats_a_default(example: Path):
    text = example.read_text()
    whole, superfluous = build_topology(tomllib.loads(text), "", FOLDER, existing=False), []
    for path in list_keys(tomllib.loads(text)):
        document = tomllib.loads(text)
        del reduce(getitem, path[:-1], document)[path[-1]]
        with suppress(TopologyError):  # the key is required
            superfluous += [path] * (build_topology(document, "", FOLDER, existing=False) == whole)
    assert superfluous == []
