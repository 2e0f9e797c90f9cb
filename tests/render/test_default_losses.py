"""A topology of addresses alone is refused, or keeps every acknowledged commit through the loss of a node or a site.

The model reads only the rendered files. The loss hits a healthy cluster, and every standby that need not confirm a
commit lacks it. After a double loss, Pacemaker's agent itself decides whether a copy is promoted.
"""

import json
import random
import re
import subprocess
from itertools import combinations
from pathlib import Path

import pytest
import yaml

from tests.patience import HANGS_S
from tests.stacks.pacemaker.helpers.node import SOURCES
from tests.topologies import add_keys, render_addresses
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.manage.lint.topology import lint
from tuchanka.stacks.pacemaker.render.helpers import SETTINGS
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

STACKS = ("pacemaker", "patroni")
AGENT = r"""
use Common;
use JSON::PP;
require 'failover_quorum.pl';
my ( $files, $streams, $losses ) = @{ decode_json( join '', readline STDIN ) };
my ( $primary, %rules ) = $NODE;
for my $node ( keys %{$files} ) {
    replace_file( "$CONFIG/postgresql.conf", $files->{$node} );
    $rules{$node} = FailoverQuorum::read_rule() // die "$node has no rule";
}
my %sites = split /[:,]/, +{ read_settings() }->{SITES_shop} // '';
my ( $record, @results );
*FailoverQuorum::send_value = sub { $record = $_[0]; 1 };
*FailoverQuorum::read_attribute = sub { $record };
*FailoverQuorum::read_output = sub { 'Quorate: Yes' };
*FailoverQuorum::wait_for_list = sub { 1 };
for my $streaming ( @{$streams} ) {
    $NODE = $primary;
    *Server::ask = sub { [ map { [$_] } @{$streaming} ] };
    FailoverQuorum::update_standbys( $rules{$primary}, %sites );
    my @verdicts;
    for my $lost ( @{$losses} ) {
        ( $NODE, my @rivals ) = grep { !is_among( $_, @{$lost} ) } sort keys %rules;
        push @verdicts, FailoverQuorum::list_awaited_nodes( $rules{$NODE}, [ 0, 1 ], $NODE, @rivals ) ? 0 : 1;
    }
    push @results, [ $files->{$primary} . read_file($STANDBYS_CONF), \@verdicts ];
}
print encode_json( \@results );
"""
"""For each set of streaming standbys in turn: prints the primary's settings, and which losses end in a promotion."""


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


def ask_agent(
    topology: Topology, primary: str, streams: list[list[str]], losses: list[list[str]], folder: Path
) -> list[tuple[str, list[int]]]:
    """Run ``AGENT`` with the rendered files."""
    files = {node.name: machine_files(topology, node.name) for node in topology.clusters[0].nodes}
    (folder / "helpers.conf").write_text(files[primary][SETTINGS].content)
    path = "/etc/postgresql/17/shop/postgresql.conf"
    configs = {node: files[node][path].content.replace("/run/tuchanka-", f"{folder}/") for node in files}
    environment = {
        "OCF_RESOURCE_INSTANCE": "shop",
        "OCF_RESKEY_CRM_meta_on_node": primary,
        "OCF_RESKEY_pgdata": str(folder),
        "OCF_RESKEY_system_user": folder.owner(),
        "TUCHANKA_FOLLOWING": f"{folder}/",
        "TUCHANKA_HELPERS_CONF": f"{folder}/helpers.conf",
    }
    command, question = ["/usr/bin/perl", f"-I{SOURCES}", "-e", AGENT], json.dumps([configs, streams, losses])
    return json.loads(subprocess.check_output(command, input=question, env=environment, text=True, timeout=HANGS_S))


def list_possible_holders(settings: str, primary: str) -> list[set[str]]:
    """Return each set of nodes that may alone have a commit: any listed standby confirms while the others lag."""
    count, names = re.findall(r"(?m)^synchronous_standby_names = '\w+ (\d+) \((.*)\)'", settings)[-1]
    return [{primary, *standbys} for standbys in combinations(re.findall(r'"(.*?)"', names), int(count))]


def test_a_double_loss_ends_without_a_promotion_or_without_a_lost_commit(tmp_path: Path):
    outcomes = set()
    for seed in range(20):
        topology, chance = draw_topology(seed, "pacemaker"), random.Random(seed)
        nodes = {node.name: node.site for node in topology.clusters[0].nodes}
        if len(nodes) < 3:
            continue
        primary = chance.choice([*nodes])
        standbys = [node for node in nodes if node != primary]
        site = [node for node in nodes if nodes[node] == nodes[primary]]
        losses = [[primary], site, *([primary, node] for node in standbys)]
        losses += ([*site, node] for node in standbys if len({*site, node}) < len(nodes))
        streams = [standbys, *(chance.sample(standbys, chance.randint(0, len(standbys))) for _ in range(6)), standbys]
        answers = ask_agent(topology, primary, streams, losses, tmp_path)
        for streaming, (settings, promotions) in zip(streams, answers, strict=True):
            for lost, promotes in zip(losses, promotions, strict=True):
                is_fatal = any(holders <= {*lost} for holders in list_possible_holders(settings, primary))
                assert bool(promotes) != is_fatal, (seed, streaming, lost)
                outcomes.add((len(lost) > 1, is_fatal))
            survives_primary, survives_site = promotions[:2]
            assert survives_primary, (seed, streaming)
            # A single survivor could not commit.
            assert survives_site or streaming != standbys or len(nodes) - len(site) == 1, seed
    assert outcomes == {(False, False), (True, False), (True, True)}


@pytest.mark.parametrize("stack", STACKS)
def test_six_nodes_in_three_sites_confirm_each_commit_in_another_site(stack: str):
    topology = parse(add_keys(render_addresses("aabbcc"), cluster=f'stack = "{stack}"\n'), "my.toml")
    sites = {node.name: node.site for node in topology.clusters[0].nodes}
    for primary, site in sites.items():
        assert all({sites[node] for node in nodes} - {site} for nodes in list_confirming_sets(topology, primary))
