"""A pair keeps its primary when the link between its nodes fails in one direction, whichever node has which role."""

from itertools import product
from pathlib import Path

import pytest

from tests.real import client
from tests.real.conftest import Watched
from tests.real.lab import ADDRESSES, INSTANCE, NODES, UP_S, VIPS, RealLab, new_lab, wait_for
from tests.real.pairs import EXAMPLE
from tests.topologies import NO_HEALING, add_keys

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

# A reset shows who lost the vote; with healing, that node only withdraws.
PAIR = add_keys(EXAMPLE, cluster=NO_HEALING)
PEERS = dict(zip(NODES, reversed(NODES), strict=True))
DROP = """\
add table inet cut
add chain inet cut in {{ type filter hook input priority -10; }}
add rule inet cut in ip saddr {} drop"""


def test_the_primary_goes_on_alone_after_a_one_way_cut(watched: Watched, tmp_path: Path) -> None:
    assert watched
    topology = tmp_path / "pair.toml"
    topology.write_text(PAIR)
    with new_lab() as pair:
        pair.run("--topology", str(topology), "up", seconds=UP_S)
        client.make_database(pair, NODES[0], "select")
        for primary, deaf in product(NODES, NODES):
            survive_cut(pair, primary, deaf)


def survive_cut(pair: RealLab, primary: str, deaf: str) -> None:
    def count_boots(node: str) -> int:
        return pair.supervisor_said(node).count("booted")

    def count_commits() -> int:
        return int(pair.sql(primary, "select count(*) from written", database=client.DATABASE))

    pair.up()
    if pair.primary != primary:
        pair.run("switchover", INSTANCE, "--to", primary)
    wait_for(pair.is_healthy, "a synchronous pair", every=1)
    standby, boots = PEERS[primary], {node: count_boots(node) for node in NODES}
    with client.client(pair, [VIPS[INSTANCE]]) as writer:
        pair.execute(deaf, "nft", DROP.format(ADDRESSES[PEERS[deaf]]))
        try:
            reset = wait_for(lambda: [node for node in NODES if count_boots(node) > boots[node]], "a reset")
            assert reset == [standby], f"{deaf} was deaf"
            before = count_commits()
            wait_for(lambda: count_commits() > before + 10, "commits without the standby", every=0.5)
        finally:
            pair.execute(primary, "nft", "destroy table inet cut", status=None)
        assert not writer.lost(primary, least=10)
