"""Three nodes with a synchronous standby heal themselves."""

from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.real.conftest import Watched
from tests.real.pairs import start_pair
from tests.real.test_healing import lose_primary_with_unconfirmed_commit, read_journal, wait_for_redundancy

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

NODES = ("tuchanka3a", "tuchanka3b", "tuchanka3c")


def test_three_nodes_heal_after_a_failover_and_after_a_blackout(watched: Watched, tmp_path: Path) -> None:
    assert watched
    text = (ROOT / "examples/three-sites.toml").read_text().replace('"fast"', '"steady"')
    with start_pair(text, tmp_path) as lab:
        lose_primary_with_unconfirmed_commit(lab, NODES[0], NODES)
        lab.run("power-on", NODES[0])
        assert wait_for_redundancy(lab, NODES) != NODES[0]
        assert "pg_rewind" in read_journal(lab, NODES[0])
        lab.run("power-off")
        lab.run("power-on")
        wait_for_redundancy(lab, NODES)
        assert {lab.sql(node, "table kept") for node in NODES} == {"1"}
