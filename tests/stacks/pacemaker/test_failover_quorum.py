"""What the commands say about a synchronous instance of which too many copies are missing."""

import pytest

from tests.stacks.pacemaker.test_cold_plan import FOUR, at
from tests.topologies import render_addresses
from tuchanka.base.errors import RestoreRefused
from tuchanka.cluster.state import InstanceState
from tuchanka.manage.lint.topology import lint
from tuchanka.node.restore.ranking import Found
from tuchanka.stacks.pacemaker.observe.readiness import Inspected, findings
from tuchanka.stacks.pacemaker.observe.state import PacemakerCopy
from tuchanka.stacks.pacemaker.restore.cold_start import ColdPlan, make_cold_plan
from tuchanka.topology.load import parse


def plan_start(*first_copies: Found) -> ColdPlan:
    copies = [*first_copies, *[at(1, "0/50")] * (4 - len(first_copies))]
    nodes = (node.name for node in FOUR.nodes)
    return make_cold_plan(FOUR, {("krogan4", node): copy for node, copy in zip(nodes, copies, strict=True)})


def test_a_start_without_one_copy_loses_nothing():
    assert plan_start(Found(away=True)).losses == {}


@pytest.mark.parametrize("second", [Found(away=True), Found()], ids=["unreachable", "without data"])
def test_a_start_without_two_copies_names_the_loss(second: Found):
    loss = "only on tuchanka4a and tuchanka4b; promoting tuchanka4c loses every commit after WAL position 0/50"
    with pytest.raises(RestoreRefused, match=loss):
        plan_start(Found(away=True), second).refuse_losses(FOUR.name)


@pytest.mark.parametrize(("score", "codes"), [(-1, ["awaits-nodes"]), (1, [])])
def test_status_names_the_nodes_for_which_a_copy_waits(score: int, codes: list[str]):
    copy = PacemakerCopy("pg3", "standby", True, 1, "0/50", None, None, None, score=score)
    reasons = [*findings(InstanceState("shop", (copy,)), copy, {"pg3": Inspected(awaited=("pg1", "pg2"))}, ())]
    assert [reason.code for reason in reasons] == codes
    assert all(reason.says.endswith("may exist only on pg1 and pg2") for reason in reasons)


@pytest.mark.parametrize("is_stock", [True, False])
def test_check_warns_that_paf_counts_no_missing_copies(is_stock: bool):
    topology = parse("helpers.stock = true\n" * is_stock + render_addresses("abc", ""), "my.toml")
    assert any("PAF promotes a standby even if" in problem.what for problem in lint(topology)) == is_stock
