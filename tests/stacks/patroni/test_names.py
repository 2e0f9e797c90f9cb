from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.stacks.patroni.clusters import example, many
from tuchanka.stacks.patroni.names import MOST_MEMBERS, InstanceNames, members, units
from tuchanka.topology.types import Topology


def names(topology: Topology) -> list[str]:
    return [one.name for one in members(topology, topology.clusters[0])]


def test_two_nodes_and_the_witness_are_all_in_etcd() -> None:
    assert names(example()) == ["tuchanka2a", "tuchanka2b", "witness"]


@pytest.mark.parametrize(
    ("sites", "witness", "expected"),
    [
        ([1, 1, 1], False, ["n0", "n1", "n2"]),
        ([2, 2], True, ["n0", "n1", "n2", "n3", "witness"]),
        ([2, 1, 1], False, ["n0", "n2", "n3"]),
        ([2, 1], True, ["n0", "n2", "witness"]),
    ],
)
def test_an_even_number_leaves_out_a_node_of_the_fullest_site(
    sites: list[int], witness: bool, expected: list[str]
) -> None:
    assert names(many(sites, witness=witness)) == expected


@given(st.lists(st.integers(1, 6), min_size=2, max_size=5), st.booleans())
def test_members_are_odd_and_no_site_has_more_than_it_must(sites: list[int], witness: bool) -> None:
    topology = many(sites, witness=witness)
    found = members(topology, topology.clusters[0])
    assert len(found) % 2 == 1
    assert len(found) <= MOST_MEMBERS
    at = Counter(one.site for one in found)
    left = Counter(one.site for one in topology.clusters[0].nodes if one not in found)
    assert all(at[site] >= max(at.values()) - 1 for site in left)


def test_a_node_runs_etcd_patroni_and_a_manager_for_the_address_and_the_witness_etcd_alone() -> None:
    topology = example()
    scope = InstanceNames(topology.clusters[0].instances[0]).scope
    assert scope == "17-krogan2"
    assert units(topology, "tuchanka2a") == (
        "etcd.service",
        f"patroni@{scope}.service",
        f"vip-manager@{scope}.service",
    )
    assert units(topology, "witness") == ("etcd.service",)
