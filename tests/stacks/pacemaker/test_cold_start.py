"""A cold start on imitated nodes: what it reads, what it refuses, and which marks it sets."""

import asyncio
import json
from dataclasses import asdict, replace
from itertools import pairwise
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.conftest import ROOT
from tests.fake_machines import FakeProvider, Step
from tests.made import MadeLab, make
from tests.refusals import raises_code
from tests.stacks.pacemaker.test_cold_plan import FOUR, TOPOLOGY, TWO, at
from tuchanka.base.errors import DeploymentError, RestoreRefused
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.node.common.files import HEAD_START
from tuchanka.node.pair.marks import EPOCH_LEAP, Marks
from tuchanka.node.postgres.controldata import ControlData
from tuchanka.node.restore.facts import CopySeen
from tuchanka.node.restore.pair_marks import KEEPER
from tuchanka.node.restore.ranking import Found, find_lost_copy
from tuchanka.stacks.pacemaker.restore import cold_start
from tuchanka.stacks.pacemaker.restore.cold_start import ColdPlan, make_cold_plan
from tuchanka.topology.load import load

A, B = "tuchanka2a", "tuchanka2b"
PAIR = load(ROOT / "examples/pair.toml")
COPY = CopySeen(ControlData("shut down", 1, "0/5000000", "7"))
PAIRED = Marks(complete=True, known=True, epoch=4, watched_timeline=0)
SOLE = replace(PAIRED, sole=True)


class Nodes:
    """Two nodes with equal copies. ``done`` lists the stops, the changes of marks, and the starts."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.topology, self.is_running = PAIR, False
        self.copies, self.marks, self.hashes = {A: COPY, B: COPY}, {A: PAIRED, B: PAIRED}, {A: "x", B: "x"}
        self.done: list[str] = []
        self.chosen: list[str] = []
        effects = {
            "inspect_candidate": lambda node, *_: replace(self.copies[node.name], marks=self.marks[node.name]),
            "hash_wal": lambda node, *_: self.hashes[node.name],
            "stop_node": lambda _, node: self.done.append(f"{node.name} stop"),
            "start_node": lambda _, node, _members: self.done.append(f"{node.name} start"),
        }
        for name in (*effects, "end_wait", "refuse_other_server", "keep_scores"):
            monkeypatch.setattr(cold_start, name, AsyncMock(side_effect=effects.get(name)))

    def answer(self, step: Step) -> Completed:
        self.chosen += [step.machine] * ("[event: data-chosen]" in step.what)
        if not step.what.startswith(" ".join(KEEPER)):
            return Completed(3 * ("is-active" in step.what and not self.is_running), "", "")
        if (verb := step.what.partition("krogan2 ")[2]) != "show":
            self.done.append(f"{step.machine} {verb}")
        return Completed(0, json.dumps(asdict(self.marks[step.machine])), "")

    def open_lab(self) -> Lab:
        provider = self.provider = FakeProvider(self.answer)
        make(provider, A, B)
        return MadeLab(StateFolder(Path("/nowhere")), self.topology, provider)

    def plan(self, *away: str) -> ColdPlan:
        return asyncio.run(cold_start.plan(self.open_lab(), self.topology.cluster_of(A), away))

    def carry_out(self, plan: ColdPlan) -> None:
        asyncio.run(cold_start.carry_out(self.open_lab(), self.topology.cluster_of(A), plan, Silent()))


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> Nodes:
    return Nodes(monkeypatch)


def test_marks_count_only_for_a_pair(nodes: Nodes):
    nodes.marks[B] = SOLE
    plan = nodes.plan()
    assert (plan.best["krogan2"], "was running alone" in plan.rankings["krogan2"].why) == (B, True)
    nodes.topology = TOPOLOGY
    assert nodes.plan().best["krogan2"] == A


def test_the_standby_of_an_ended_rejoin_is_stopped_on_a_stale_node(nodes: Nodes, monkeypatch: pytest.MonkeyPatch):
    nodes.marks[B], nodes.copies[B] = SOLE, CopySeen(ControlData("shut down", 2, "0/6000000", "7"))
    monkeypatch.setattr(cold_start, "stop_units", stop_units := AsyncMock())
    nodes.carry_out(nodes.plan())
    assert (A, HEAD_START) in {(call.args[1].name, unit) for call in stop_units.mock_calls for unit in call.args[2:]}


def test_a_half_rewound_copy_does_not_go_first_and_its_wal_is_not_compared(nodes: Nodes):
    nodes.copies[A], nodes.hashes = replace(COPY, half_rewound=True), {}
    assert nodes.plan().best["krogan2"] == B


def test_two_histories_of_one_timeline_are_noticed(nodes: Nodes):
    nodes.hashes[B] = "y"
    assert nodes.plan().rankings["krogan2"].is_parted


@pytest.mark.parametrize(("example", "remedy"), [("pair", "rollback"), ("archive", "--from-archive")])
def test_nothing_is_started_without_data(nodes: Nodes, example: str, remedy: str):
    nodes.topology, nodes.copies = load(ROOT / f"examples/{example}.toml"), dict.fromkeys((A, B), CopySeen(None))
    with raises_code(DeploymentError, "no-usable-data", remedy):
        nodes.plan()


def test_a_pair_is_not_started_without_the_copy_that_may_have_run_alone(nodes: Nodes):
    nodes.marks[A] = Marks()
    with raises_code(RestoreRefused, "start-would-lose-commits", f"{B} cannot be reached.*bring that copy back"):
        nodes.plan(B).refuse_losses("pair")
    nodes.copies[B], nodes.marks[B] = CopySeen(None), replace(SOLE, complete=False)
    with raises_code(RestoreRefused, "start-would-lose-commits", f"{B} no longer has its data"):
        nodes.plan().refuse_losses("pair")


def test_two_unconfirmed_copies_may_both_lack_commits():
    assert find_lost_copy(dict.fromkeys((A, B), Found(marks=Marks(known=True))), A) == A


@pytest.mark.parametrize(("epoch", "verb"), [(4, "declare 4"), (None, "declare")])
def test_the_marks_are_set_between_the_stop_and_the_start(nodes: Nodes, epoch: int | None, verb: str):
    nodes.is_running, nodes.marks = True, dict.fromkeys((A, B), replace(PAIRED, epoch=epoch))
    nodes.carry_out(nodes.plan())
    assert nodes.done == [f"{A} stop", f"{B} stop", f"{A} {verb}", f"{B} resign", f"{A} start", f"{B} start"]
    assert not nodes.chosen


def test_a_forced_start_outdates_the_absent_copy(nodes: Nodes):
    nodes.carry_out(nodes.plan(B))
    assert nodes.done == [f"{A} declare {4 + EPOCH_LEAP}", f"{A} start"]
    assert nodes.chosen == [A]


def test_a_start_without_a_node_is_a_choice_of_data_unless_the_other_copy_ran_alone(nodes: Nodes):
    nodes.marks[A] = SOLE
    assert not nodes.plan(B).may_lose_commits(PAIR.cluster_of(A).instances[0])
    nodes.topology = TOPOLOGY
    assert [nodes.plan(*away).may_lose_commits(TWO.instances[0]) for away in ((), (B,))] == [False, True]


def test_a_copy_that_has_gone_on_alone_since_the_plan_keeps_its_mark(nodes: Nodes):
    plan = nodes.plan()
    nodes.is_running, nodes.marks[B] = True, SOLE
    with raises_code(RestoreRefused, "sole-copy-changed"):
        nodes.carry_out(plan)
    assert nodes.done == [f"{A} stop", f"{B} stop"]


@pytest.mark.parametrize(("count", "has_witness", "needed"), [(3, False, 2), (4, False, 3), (4, True, 2)])
def test_only_as_many_stale_nodes_are_started_as_quorum_needs(count: int, has_witness: bool, needed: int):
    names = tuple(node.name for node in FOUR.nodes[:count])
    instance = replace(FOUR.instances[0], nodes=names)
    cluster = replace(FOUR, nodes=FOUR.nodes[:count], witness=has_witness, instances=(instance,))
    found = {(instance.name, name): at(2 if name == names[0] else 1, "0/1") for name in names}
    assert make_cold_plan(cluster, found).start == names[:needed]


@pytest.mark.parametrize(
    ("other", "words"),
    [
        (Found(), "has no data that can be trusted"),
        (Found(away=True), "can't be reached, and may have taken over"),
        (at(2, "0/3000028"), "is 32.0 MiB behind"),
        (at(2, "0/5000028"), "is level"),
        (at(2, "0/4000100"), "is less than a WAL file behind"),
    ],
)
def test_the_plan_compares_the_other_copy_with_the_first(other: Found, words: str):
    plan = make_cold_plan(TWO, {("krogan2", A): at(2, "0/5000028"), ("krogan2", B): other})
    assert plan.rankings["krogan2"].why.endswith(f"{B} {words}")


def test_a_disputed_copy_that_has_served_since_the_plan_keeps_its_mark(nodes: Nodes):
    nodes.marks = {A: replace(PAIRED, epoch=5), B: SOLE}
    plan = nodes.plan()
    nodes.marks[B] = replace(SOLE, watched_timeline=2)
    with raises_code(RestoreRefused, "sole-copy-changed"):
        nodes.carry_out(plan)
    assert not nodes.done
    nodes.marks[B] = SOLE
    nodes.carry_out(plan)
    assert f"{B} resign" in nodes.done


def test_a_run_by_hand_is_recorded_by_the_start_and_not_by_the_plan(nodes: Nodes):
    earlier = nodes.plan()
    nodes.marks[B] = replace(PAIRED, epoch=1004, has_unrecorded_run=True)
    with raises_code(RestoreRefused, "sole-copy-changed"):
        nodes.carry_out(earlier)
    plan = nodes.plan()
    assert not nodes.done
    nodes.carry_out(plan)
    assert nodes.done[:2] == [f"{B} record", f"{A} declare 1004"]


def test_the_start_reads_the_marks_once_and_flushes_each_removal(nodes: Nodes):
    nodes.carry_out(nodes.plan())
    commands = nodes.provider.commands(A)
    assert sum(command.endswith(" show") for command in commands) == 1
    removals = [(command, after) for command, after in pairwise(commands) if command.startswith("rm -f")]
    assert [after.endswith(f"flush {Path(command.split()[-1]).parent}") for command, after in removals] == [True] * 2


@pytest.mark.parametrize(("note", "is_removed"), [("7-1-200\n", True), ("7-1-200-900\n", False)])
def test_a_refusal_for_damaged_wal_outlasts_a_start_without_a_stated_loss(nodes: Nodes, note: str, is_removed: bool):
    answer, path = nodes.answer, f"{cold_start.LAST_RECORDS}/krogan2"
    nodes.answer = lambda step: Completed(0, note, "") if step.what == f"cat {path}" else answer(step)
    nodes.carry_out(nodes.plan())
    assert (f"rm -f {path}" in nodes.provider.commands()) == is_removed
