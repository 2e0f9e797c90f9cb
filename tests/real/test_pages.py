"""The commands of the page Emergencies for the last node, on the asynchronous cluster."""

import pytest

from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S, RealLab, wait_for
from tests.real.runbooks import fill_in, read_commands

pytestmark = pytest.mark.lab


@pytest.mark.long
@pytest.mark.parametrize("primary", NODES)
def test_only_one_node_is_left(disturbed: RealLab, primary: str):
    (standalone,) = read_commands("emergencies.md", "A node and the witness are lost")
    up, _, _ = read_commands("emergencies.md", "No node is the primary")
    lab, (lost, left) = disturbed, NODES
    lab.run("switchover", INSTANCE, "--to", primary)
    lab.run("power-off", "witness", lost, left)
    lab.run("power-on", left)
    wait_for(lambda: lab.is_booted(left), "the boot", every=0.2)
    lab.run(*fill_in(standalone, pg2=left), "--yes", seconds=UP_S)
    lab.sql(left, "create table written_alone as select 1")
    assert any(f"on {left} " in problem and "accepts writes" in problem for problem in lab.state()["problems"])
    lab.run(*fill_in(up, prod=CLUSTER), seconds=UP_S)
    assert lab.primary == left
    lab.sql(left, "drop table written_alone")
