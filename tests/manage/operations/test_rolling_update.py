from tests.stacks.pacemaker.test_devices import state
from tuchanka.manage.operations.update import order_nodes


def test_the_node_with_the_most_primaries_comes_last_and_one_that_was_begun_first():
    seen = state()
    primary = seen.instances[0].primary
    others = [node.name for node in seen.nodes if node.name != primary]
    assert order_nodes(seen) == (*others, primary)
    assert order_nodes(seen, begun=primary) == (primary, *others)
