"""The search for strongly connected components."""

from itertools import product

from hypothesis import given
from hypothesis import strategies as st

from tuchanka.measure.analysis.transactions.cycles import find_components

NODES = range(8)


@given(st.lists(st.tuples(st.sampled_from(NODES), st.sampled_from(NODES)), min_size=6))
def test_the_nodes_of_a_component_reach_each_other(edges: list[tuple[int, int]]):
    paths = set(edges)
    for middle, start, end in product(NODES, repeat=3):
        if {(start, middle), (middle, end)} <= paths:
            paths.add((start, end))
    expected = {tuple(end for end in NODES if {(start, end), (end, start)} <= paths) for start in NODES}
    found = [tuple(sorted(component)) for component in find_components(len(NODES), edges)]
    assert sorted(found) == sorted(component for component in expected if len(component) > 1)


def test_a_long_cycle_needs_no_recursion():
    assert find_components(5000, ((node, (node + 1) % 5000) for node in range(5000))) == [[*range(5000)]]
