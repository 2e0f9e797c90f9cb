"""Which standbys Patroni is told not to promote for their lag."""

import pytest

from tests.real.pairs import PATRONI
from tests.topologies import ASYNCHRONOUS
from tuchanka.stacks.patroni.render import patroni_config
from tuchanka.stacks.patroni.settings import ANY_LAG
from tuchanka.topology.load import parse


@pytest.mark.parametrize(
    ("text", "lag"),
    [
        (PATRONI, ANY_LAG),
        (PATRONI + ASYNCHRONOUS, 1 << 20),
        (PATRONI.replace('"tight"', '"tight", maximum_lag_on_failover = 0'), 0),
    ],
    ids=["synchronous", "asynchronous", "the administrator's limit"],
)
def test_only_an_asynchronous_standby_has_a_limit_by_default(text: str, lag: int):
    topology = parse(text, "pair.toml")
    (cluster,) = topology.clusters
    config = patroni_config(topology, cluster, cluster.instances[0], cluster.nodes[0])
    assert f"maximum_lag_on_failover: {lag}\n" in config
