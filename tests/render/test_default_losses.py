"""A topology of addresses alone is refused, or keeps every acknowledged commit through the loss of a node or a site.

The model reads only the rendered files. The loss hits a healthy cluster, and every standby that need not confirm a
commit lacks it.
"""

import random
import re
from itertools import combinations

import pytest
import yaml

from tests.topologies import add_keys, render_addresses
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.manage.lint.topology import lint
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

STACKS = ("pacemaker", "patroni")


def draw_topology(seed: int, stack: str) -> Topology:
    """Return two to six nodes in two or three sites; a witness may be absent, apart, or in one of these sites."""
    chance = random.Random(seed)
    sites = chance.choice(("ab", "abc"))
    nodes = ["a", "b", *chance.choices(sites, k=chance.randint(0, 4))]
    chance.shuffle(nodes)
    text = render_addresses("".join(nodes), chance.choice(("w", "w", "a", "")))
    return parse(add_keys(text, cluster=f'stack = "{stack}"\n'), "my.toml")


def list_confirming_sets(topology: Topology, primary: str) -> list[set[str]]:
    """Return each set of standbys that can be the only ones with a commit that this primary has acknowledged."""
    files = {path: file.content for path, file in machine_files(topology, primary).items()}
    if config := files.get("/etc/patroni/17-shop.yml"):
        dcs = yaml.safe_load(config)["bootstrap"]["dcs"]
        standbys = [node.name for node in topology.clusters[0].nodes if node.name != primary]
        count = dcs["synchronous_node_count"] if dcs.get("synchronous_mode") else 0
        return [*map(set, combinations(standbys, count))]
    settings = files["/etc/postgresql/17/shop/postgresql.conf"]
    names = re.findall(r"(?m)^synchronous_standby_names = '(FIRST|ANY) (\d+) \((.*)\)'", settings)
    if not names:
        return [set()]
    method, count, standbys = names[-1][0], int(names[-1][1]), re.findall(r'"(.*?)"', names[-1][2])
    return [set(standbys[:count])] if method == "FIRST" else [*map(set, combinations(standbys, count))]


def list_fatal_losses(topology: Topology) -> list[str]:
    """Return each loss of a node or a site that can take all copies of an acknowledged commit."""
    nodes = topology.clusters[0].nodes
    losses = [{node.name} for node in nodes]
    losses += ({node.name for node in nodes if node.site == site.name} for site in topology.sites)
    return [
        f"{sorted(lost)} with the primary {primary.name}"
        for primary in nodes
        for confirming in list_confirming_sets(topology, primary.name)
        for lost in losses
        if {primary.name, *confirming} <= lost
    ]


@pytest.mark.parametrize("stack", STACKS)
def test_a_drawn_topology_is_refused_or_survives_the_loss_of_any_node_or_site(stack: str):
    accepted = set()
    for seed in range(30):
        topology = draw_topology(seed, stack)
        count = len(topology.clusters[0].nodes)
        if errors := [problem for problem in lint(topology) if problem.severity == "error"]:
            assert (topology.witness, count % 2) == (None, 0), (seed, errors)
            assert errors[0].where == "clusters.prod.witness", (seed, errors)
        else:
            assert list_fatal_losses(topology) == [], seed
            accepted.add(count)
    assert accepted == {2, 3, 4, 5, 6}


@pytest.mark.parametrize(
    ("stack", "key"),
    [
        *((stack, "synchronous = false") for stack in STACKS),
        ("pacemaker", "synchronous.other_site_first = false"),
        ("patroni", "synchronous.count = 1"),
    ],
)
def test_the_model_finds_the_loss_that_a_weaker_key_allows(stack: str, key: str):
    text = add_keys(render_addresses("aabb"), cluster=f'stack = "{stack}"\n', instance=f"{key}\n")
    assert "['pg1', 'pg2'] with the primary pg1" in list_fatal_losses(parse(text, "my.toml"))
