"""Commands name the acknowledged commits and the logical slots that they would discard, and ask first."""

import io
import json
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from tests import clock
from tests.fake_machines import FakeProvider, Step
from tests.stacks.pacemaker.fake_node import DIVERGED as DIVERGED_FILES
from tests.stacks.pacemaker.fake_node import NODE, PRIMARY, FakeNode
from tests.stacks.pacemaker.test_restore_method import DIVERGED
from tests.stacks.pacemaker.views import changed, plan_for
from tuchanka.api.call import Call, Frontend
from tuchanka.api.operating import run_with_consent
from tuchanka.api.planning import warn_of_losses
from tuchanka.base.errors import NotConfirmed
from tuchanka.base.runner import Completed
from tuchanka.cluster import logical_slots
from tuchanka.cluster.consent import ACCEPTED, Loss, LossNotConfirmed
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.steps.members import LeaveCluster
from tuchanka.manage.operations import losses, up, update
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.discarded_wal import DiscardedWal
from tuchanka.node.postgres.written import Tail
from tuchanka.stacks.pacemaker.restore import bring_up, repair
from tuchanka.topology.load import load
from tuchanka.trials.campaign.runner import run_campaign

TOPOLOGY = load(None)
CLUSTER = TOPOLOGY.cluster("tuchanka2")
(INSTANCE,) = CLUSTER.instances
COMMITS = Tail(2, 5, last="2026-12-20 20:25:18")
COUNTED = Completed(0, f"2|5|0|||{COMMITS.last}|\n{DIVERGED_FILES.verdict}", "")
NAMED = rf"discard the commits of krogan2 that only {NODE} has \(2 transactions with 5 rows, the last at "
PLAIN_SLOT = {"name": "feed", "type": "logical", "active": False, "status": "reserved"}
SUBSCRIBED = [{"id": 1, "name": "the subscription feed", "is_asynchronous": True}]


def make_lab(slot: dict[str, Any] | None = None) -> Lab:
    """Return a lab whose primary has this slot, and whose other node has commits that the primary lacks."""

    def answer(step: Step) -> Any:
        if "pg_replication_slots slot" in step.stdin and "pg_is_in_recovery() =" in step.stdin:
            is_asked_as_primary = step.machine == PRIMARY and "= False" in step.stdin
            return Completed(0, json.dumps([slot]) if slot and is_asked_as_primary else "", "")
        return COUNTED if "awk" in step.what else DIVERGED_FILES.answer(step)

    provider = FakeProvider(answer)
    for node in (NODE, PRIMARY):
        provider.machine(node).on = True
    return Lab(StateFolder(Path("/nonexistent")), TOPOLOGY, provider)


@pytest.mark.parametrize(
    ("facts", "asks"),
    [
        pytest.param({}, True, id="asynchronous"),
        pytest.param({"tail": Tail()}, False, id="no commit"),
        pytest.param({"needed_standbys": 0, "accepts_loss": True}, True, id="accept_loss"),
        pytest.param({"needed_standbys": 0}, False, id="synchronous"),
        pytest.param({"needed_standbys": 1}, True, id="an absent standby may have confirmed them"),
        pytest.param({"marks": Marks(known=True)}, False, id="pair"),
        pytest.param({"marks": Marks(known=True), "tail": replace(COMMITS, cancelled=1)}, True, id="cancelled"),
        pytest.param(
            {"marks": Marks(known=True), "tail": replace(COMMITS, origins={1: 2}), "primary_origins": SUBSCRIBED},
            True,
            id="subscribed",
        ),
    ],
)
def test_only_commits_that_may_have_been_acknowledged_are_a_loss(facts: dict[str, Any], asks: bool):
    steps = plan_for((changed(DIVERGED, **{"tail": COMMITS, **facts}),), DIVERGED.node, force=False)
    assert [step.action for step in steps if step.loss] == ["save-wal"] * asks


def test_a_repair_changes_nothing_before_the_user_has_accepted_its_loss(monkeypatch: pytest.MonkeyPatch):
    lab, state, frontend = make_lab(), DIVERGED_FILES.cluster, Mock(wraps=Frontend())
    for module in (repair, bring_up):
        monkeypatch.setattr(module, "observe", AsyncMock(return_value=state))
    monkeypatch.setattr(repair.RemoteRestorer, "run", carry_out := AsyncMock())
    restore = partial(bring_up.restore_all, lab, CLUSTER, state)
    with pytest.raises(NotConfirmed, match=NAMED):
        run_with_consent(Call(frontend=frontend), restore)
    with pytest.raises(LossNotConfirmed, match=f"run 'tuchanka restore {NODE}'"):  # a command that cannot ask
        clock.run(restore(Silent()))
    carry_out.assert_not_awaited()

    frontend.confirm = Mock()
    run_with_consent(Call(frontend=frontend), restore)
    assert (frontend.confirm.call_count, frontend.warn.call_count, carry_out.await_count) == (1, 1, 1)
    with ACCEPTED.set(None):
        clock.run(restore(Silent()))
    clock.run(restore(Silent(), force=True))
    assert carry_out.await_count == 3


def test_a_plan_for_one_node_is_not_carried_out_without_consent(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(repair, "observe", AsyncMock(return_value=DIVERGED_FILES.cluster))
    monkeypatch.setattr(repair.RemoteRestorer, "do_step", do_step := AsyncMock())
    offer = clock.run(repair.RemoteRestorer(make_lab(), CLUSTER, NODE).offer())
    with pytest.raises(LossNotConfirmed, match=NAMED):
        clock.run(offer.carry_out(Silent()))
    do_step.assert_not_awaited()


@pytest.mark.parametrize(
    ("options", "typed", "status"), [((), None, 2), ((), "\n", 2), ((), "y\n", 0), (("--yes",), None, 0)]
)
def test_the_nodes_own_restore_asks(tmp_path, monkeypatch, capsys, options, typed: str | None, status: int):
    node = FakeNode(tmp_path, monkeypatch)
    node.copy, node.answers["awk -v stopped"] = DIVERGED_FILES, COUNTED
    monkeypatch.setattr("sys.stdin", Mock(wraps=io.StringIO(typed), isatty=lambda: typed is not None))
    assert (node.restore(*options), "rewind" in node.effects) == (status, not status)
    assert "2 transactions with 5 rows" in "".join(capsys.readouterr())


@pytest.mark.parametrize(
    ("is_synchronous", "power", "question"),
    [(False, "on", NAMED), (False, "off", "discard any commits .* at boot"), (True, "on", "")],
)
def test_patroni_is_started_on_a_former_primary_only_with_consent(monkeypatch, is_synchronous, power, question):
    state = DIVERGED_FILES.cluster
    state = replace(state, nodes=tuple(replace(node, power=power) for node in state.nodes))
    stack = Mock(plans_restores=False, observe=AsyncMock(return_value=state), bring_up=AsyncMock())
    for module in (losses, up):
        monkeypatch.setattr(module, "stack_of", lambda _: stack)
    monkeypatch.setattr(up, "renewal", AsyncMock())
    monkeypatch.setattr(losses, "find_discarded", AsyncMock(return_value=DiscardedWal("krogan2", "7", 1, "0/50", 16)))
    monkeypatch.setattr(losses, "psql", AsyncMock(return_value=Completed(0, "[]", "")))
    cluster = replace(CLUSTER, instances=(replace(INSTANCE, synchronous=Mock() if is_synchronous else None),))
    if question:
        with pytest.raises(LossNotConfirmed, match=question):
            clock.run(up.bring_up(make_lab(), cluster, Silent()))
    else:
        clock.run(up.bring_up(make_lab(), cluster, Silent()))
    assert stack.bring_up.await_count == (not question)


@pytest.mark.parametrize("command", ["reboot", "update"])
def test_planned_work_restarts_patroni_on_a_former_primary_only_with_consent(monkeypatch, command: str):
    stack = Mock(plans_restores=False, observe=AsyncMock(return_value=DIVERGED_FILES.cluster))
    stack.plan_absence = AsyncMock()
    for module in (losses, update):
        monkeypatch.setattr(module, "stack_of", lambda _: stack)
    monkeypatch.setattr(losses, "find_discarded", AsyncMock(return_value=DiscardedWal("krogan2", "7", 1, "0/50", 16)))
    monkeypatch.setattr(losses, "psql", AsyncMock(return_value=Completed(0, "[]", "")))
    work, nodes = (update.reboot_node, NODE) if command == "reboot" else (update.update_cluster, {NODE: ()})
    with pytest.raises(LossNotConfirmed, match=NAMED):
        clock.run(work(make_lab(), CLUSTER, nodes, Silent()))
    stack.plan_absence.return_value.leave.assert_not_called()


@pytest.mark.parametrize("version", [15, 17])
def test_planned_work_asks_about_a_slot_without_the_option_failover(version: int):
    lab, cluster = make_lab(PLAIN_SLOT), replace(CLUSTER, instances=(replace(INSTANCE, postgresql=version),))
    with pytest.raises(LossNotConfirmed, match="lose the logical slot feed of krogan2"):
        clock.run(logical_slots.check_slots_before_absence(lab, cluster, [PRIMARY], Silent()))
    with pytest.raises(LossNotConfirmed):
        clock.run(logical_slots.wait_for_node_slots(lab, cluster, PRIMARY, print))
    clock.run(logical_slots.check_slots_before_absence(lab, cluster, [NODE], Silent()))


def test_an_automatic_failback_ends_no_slot_without_consent(monkeypatch: pytest.MonkeyPatch):
    stack = Mock(plans_restores=True, observe=AsyncMock(return_value=DIVERGED_FILES.cluster))
    monkeypatch.setattr(losses, "stack_of", lambda _: stack)
    cluster = replace(CLUSTER, instances=(replace(INSTANCE, failback="automatic", home=NODE),))
    with pytest.raises(LossNotConfirmed, match=f"slot feed .* returns to {NODE}"):
        clock.run(losses.require_consent_to_return(make_lab(PLAIN_SLOT), cluster, [NODE]))


def test_the_plan_that_removes_a_primarys_node_names_the_slot_that_its_confirmation_gives_up():
    steps = [LeaveCluster(PRIMARY, CLUSTER.name)]
    plan, accepted = clock.run(warn_of_losses(make_lab(PLAIN_SLOT), Plan(), steps))
    assert ["logical slot feed" in warning.what for warning in plan.warnings] == [True]
    assert accepted == {Loss("slot", "krogan2", "feed")}


def test_the_plan_that_moves_a_primary_names_its_unlogged_tables(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("tuchanka.api.planning.describe_unlogged", AsyncMock(return_value="shop.public.locks"))
    for node, count in ((PRIMARY, 1), (NODE, 0)):
        plan = Plan(primaries={INSTANCE.name: PRIMARY})
        plan, _ = clock.run(warn_of_losses(make_lab(), plan, [LeaveCluster(node, CLUSTER.name)]))
        assert ["shop.public.locks" in warning.what for warning in plan.warnings] == [True] * count


def test_a_drill_names_the_slots_and_the_commits_that_its_failovers_may_lose():
    servers = Mock(topology=TOPOLOGY, machine=make_lab(PLAIN_SLOT).machine)
    with pytest.raises(LossNotConfirmed, match=r"logical slot feed .* discard any commits"):
        clock.run(run_campaign(servers, Mock(trials=[Mock(cluster=CLUSTER.name)]), Mock(), Silent()))
