"""What is done where a cluster runs, and doesn't come to serve."""

import time
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests import clock
from tests.fake_machines import FakeProvider
from tests.stacks.pacemaker.views import CLUSTER, A, B, healthy, look, standby, view
from tuchanka.base.errors import DeadlineExceeded
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.cluster.state import ClusterState
from tuchanka.node.restore.ranking import Ranking
from tuchanka.stacks.pacemaker.observe.reports import NodeReport, join_reports
from tuchanka.stacks.pacemaker.operate import control
from tuchanka.stacks.pacemaker.restore import bring_up as module
from tuchanka.stacks.pacemaker.restore import offers
from tuchanka.stacks.pacemaker.restore.cold_start import ColdPlan
from tuchanka.stacks.pacemaker.restore.needs import need_of
from tuchanka.topology.load import load

TOPOLOGY = load(None)
NOBODY = join_reports(
    CLUSTER, {A: NodeReport("on", "armed", stack_running=True), B: NodeReport("on", "armed", stack_running=True)}
)
pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


class World:
    """A cluster that has not settled by itself, and does after it was started anew."""

    def __init__(self, folder: Path, state: ClusterState) -> None:
        self.provider = FakeProvider()
        self.lab = Lab(StateFolder(folder), TOPOLOGY, self.provider)
        self.state = state
        self.started = False

    async def observe(self, *_: object) -> ClusterState:
        return self.state

    async def settle(self, *_: object) -> ClusterState:
        if not self.started:
            raise DeadlineExceeded("a primary did not happen")
        return self.state

    async def start(self, *_: object) -> None:
        self.started = True
        self.state = join_reports(CLUSTER, healthy())

    async def plan(self, *_: object) -> module.cold_start.ColdPlan:
        return module.cold_start.ColdPlan({}, (), {})

    async def nothing(self, *_: object) -> None:
        """Do nothing."""


def world(folder: Path, monkeypatch: pytest.MonkeyPatch, state: ClusterState) -> World:
    made = World(folder, state)
    for name, double in (("observe", made.observe), ("settle", made.settle), ("restore_all", made.nothing)):
        monkeypatch.setattr(module, name, double)
    monkeypatch.setattr(module.cold_start, "plan", made.plan)
    monkeypatch.setattr(module.cold_start, "carry_out", made.start)

    async def healthy_now(*_: object, **__: object) -> ClusterState:
        return made.state

    monkeypatch.setattr(module, "wait_healthy", healthy_now)
    return made


async def test_where_nothing_serves_the_power_is_cut_and_the_cluster_started_cold(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    made = world(tmp_path, monkeypatch, NOBODY)
    await module.bring_up(made.lab, CLUSTER, Silent())
    assert made.state.instance("krogan2").primary == A
    assert [step.machine for step in made.provider.steps if step.verb == "power_off"] == [A, B]
    assert all(made.provider.machine(node).on for node in (A, B))


async def test_an_old_primary_that_came_back_alone_is_compared_with_its_successor_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    crm = replace(view(), scores={}, roles={("krogan2", A): "Unpromoted"})
    looks = {A: look(standby(), crm=crm), B: NodeReport("on", "armed", silent=False, crm=None)}
    made = world(tmp_path, monkeypatch, join_reports(CLUSTER, looks))
    plan = ColdPlan({"krogan2": Ranking("krogan2", B, "newer")}, (A, B), {})

    async def compared(*_: object) -> ColdPlan:
        return plan

    monkeypatch.setattr(module.cold_start, "plan", compared)
    await module.bring_up(made.lab, CLUSTER, Silent())
    assert (made.started, made.state.instance("krogan2").primary) == (True, A)
    assert not [step for step in made.provider.steps if step.verb == "power_off"]


async def test_where_something_serves_nobody_pulls_the_plug(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    looks = healthy()
    looks[B] = NodeReport("on", "armed")
    made = world(tmp_path, monkeypatch, join_reports(CLUSTER, looks))
    with pytest.raises(DeadlineExceeded):
        await module.bring_up(made.lab, CLUSTER, Silent())
    assert not [step for step in made.provider.steps if step.verb == "power_off"]


def test_a_primary_keeps_its_power_also_where_pacemaker_does_not_answer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    looks = {name: replace(one, crm=None) for name, one in healthy().items()}
    made = world(tmp_path, monkeypatch, join_reports(CLUSTER, looks))
    with pytest.raises(DeadlineExceeded):
        clock.run(module.bring_up(made.lab, CLUSTER, Silent()))
    assert not [step for step in made.provider.steps if step.verb == "power_off"]


def test_a_slow_machine_is_waited_for_as_long_as_it_gets_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    slow = replace(NOBODY, nodes=(NOBODY.nodes[0], replace(NOBODY.nodes[1], online=True)))
    standbys = join_reports(CLUSTER, {name: replace(one, sql={}) for name, one in healthy().items()})
    good = join_reports(CLUSTER, healthy())
    steps = {0: NOBODY, 50: slow, 100: standbys, 155: replace(good, vips=()), 210: good}  # settle has 60 s

    async def observe(*_: object) -> ClusterState:
        passed = time.monotonic() - began
        return next(state for at, state in reversed(steps.items()) if at <= passed)

    async def settled() -> ClusterState:
        nonlocal began
        began = time.monotonic()
        return await module.settle(made.lab, CLUSTER, Silent())

    began = 0.0
    made = World(tmp_path, NOBODY)
    monkeypatch.setattr(module, "observe", observe)
    monkeypatch.setattr(module, "read_bans", AsyncMock(return_value=set()))
    assert clock.run(settled()).instance("krogan2").primary == A
    del steps[100], steps[155]
    with pytest.raises(DeadlineExceeded, match="did not happen within 60 s of the last progress"):
        clock.run(settled())


async def test_a_node_that_is_fenced_late_is_restored_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    looks = healthy()
    looks[B] = NodeReport("on", "armed")
    made = world(tmp_path, monkeypatch, join_reports(CLUSTER, looks))
    made.started = True
    restored: list[ClusterState] = []

    async def restore_all(_: object, __: object, state: ClusterState, ___: object) -> None:
        restored.append(state)

    async def wait_healthy(*_: object, **__: object) -> ClusterState:
        if len(restored) == 2:
            made.state = join_reports(CLUSTER, healthy())
        return made.state

    monkeypatch.setattr(module, "restore_all", restore_all)
    monkeypatch.setattr(module, "wait_healthy", wait_healthy)
    await module.bring_up(made.lab, CLUSTER, Silent())
    assert made.state == join_reports(CLUSTER, healthy())
    assert len(restored) == 2


async def test_a_failure_that_is_counted_late_is_forgotten_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    good = join_reports(CLUSTER, healthy())
    failed = replace(good, nodes=(replace(good.nodes[0], fail_counts={"krogan2": "1"}), *good.nodes[1:]))
    made = world(tmp_path, monkeypatch, failed)
    made.started = True

    async def forget(*_: object) -> None:
        forgotten.append(made.state)
        if len(forgotten) == 2:
            made.state = good

    forgotten: list[ClusterState] = []
    monkeypatch.setattr(module, "forget_failures", forget)
    await module.bring_up(made.lab, CLUSTER, Silent())
    assert made.state == good
    assert len(forgotten) == 2


@pytest.mark.parametrize(("away", "cut"), [((), [A, B]), ((B,), [])])
async def test_a_cluster_that_does_not_stop_for_a_restore_loses_its_power_if_all_can_be_compared_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, away: tuple[str, ...], cut: list[str]
):
    made = world(tmp_path, monkeypatch, NOBODY)

    async def stop_and_start(*_: object) -> None:
        if not made.provider.steps:
            raise DeadlineExceeded("'systemctl stop pacemaker' had not ended")
        await made.start()

    monkeypatch.setattr(module.cold_start, "carry_out", stop_and_start)
    with pytest.raises(DeadlineExceeded) if away else nullcontext():
        await module.start_from_nothing(made.lab, CLUSTER, ColdPlan({}, (A,), {}, away), Silent())
    assert [step.machine for step in made.provider.steps if step.verb == "power_off"] == cut


@pytest.mark.parametrize(
    ("state", "needs"),
    [
        (join_reports(CLUSTER, healthy()), ["time", "nothing", "nothing"]),
        # The primary has just lost its power, and the standby's Pacemaker hasn't noticed.
        (join_reports(CLUSTER, healthy() | {A: NodeReport("off", "absent")}), ["time", "time", "nothing"]),
        (NOBODY, ["time", "cold start", "nothing"]),
        (replace(NOBODY, quorum=replace(NOBODY.quorum, quorate=True)), ["time", "time", "nothing"]),
        (join_reports(CLUSTER, dict.fromkeys((A, B), NodeReport("on", "armed"))), ["cold start"] * 3),
    ],
)
def test_what_a_cluster_needs(state: ClusterState, needs: list[str]):
    assert [need_of(state, purpose) for purpose in ("up", "restore", "start")] == needs


@pytest.mark.parametrize("fail_counts", [{}, {"krogan2": "1"}])
async def test_the_failures_of_a_healthy_cluster_are_cleaned_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fail_counts: dict[str, str]
):
    state = join_reports(CLUSTER, healthy())
    recovered = replace(state.node(A), fail_counts=fail_counts, overcome=frozenset(fail_counts))
    made = world(tmp_path, monkeypatch, replace(state, nodes=(recovered, state.node(B))))
    await module.bring_up(made.lab, CLUSTER, Silent())
    commands = [step.what for step in made.provider.steps if step.verb == "run"]
    assert commands == [f"crm_resource --cleanup --resource {name} --node {A}" for name in fail_counts]


@pytest.mark.parametrize("is_refused", [True, False])
def test_restore_takes_no_refused_promotion_for_a_primary(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_refused: bool
):
    serving = join_reports(CLUSTER, healthy())
    (instance,) = serving.instances
    copies = tuple(replace(copy, in_recovery=True) for copy in instance.copies)
    promoting = replace(serving, instances=(replace(instance, copies=copies),))
    states = iter([promoting] * 3)

    async def observe(*_: object, **__: object) -> ClusterState:
        return next(states, NOBODY if is_refused else promoting)

    monkeypatch.setattr(offers, "observe", observe)
    lab = World(tmp_path, promoting).lab
    state = clock.run(offers._observe_outcome(lab, CLUSTER))
    assert clock.run(offers._gets_primary(lab, CLUSTER, state, "restore", Silent())) != is_refused


@pytest.mark.parametrize(("changes", "waits"), [({}, True), ({"maintenance": True}, False)])
def test_restore_waits_for_the_score_of_a_standby_that_has_started_by_itself(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, changes: dict[str, bool], *, waits: bool
):
    scored = join_reports(CLUSTER, healthy())
    (instance,) = scored.instances
    copies = tuple(replace(copy, score=-1) if copy.node == B else copy for copy in instance.copies)
    unscored = replace(scored, instances=(replace(instance, copies=copies),), **changes)
    answers = [unscored] * 9 + [scored]

    async def observe(*_: object, **__: object) -> ClusterState:
        return answers.pop(0)

    for observer in (module, offers, control):
        monkeypatch.setattr(observer, "observe", observe)
    lab = World(tmp_path, unscored).lab
    assert clock.run(offers.restore_all(lab, CLUSTER, Silent(), force=False, away=())) == ()
    assert (not answers) == waits
