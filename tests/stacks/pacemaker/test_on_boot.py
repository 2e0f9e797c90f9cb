"""Nodes that start a cluster by themselves: which copy goes first, and when nothing starts."""

import asyncio
import re
import time
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from tests import clock
from tests.fake_machines import FakeProvider, Step
from tests.made import make
from tests.refusals import raises_code
from tests.stacks.pacemaker.test_pair_marks import AGREEMENTS, ALONE, DISPUTES, STANDBY
from tests.stacks.pacemaker.views import CLUSTER, A, B
from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.runner import Completed
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.controldata import ControlData
from tuchanka.node.postgres.wal import Log
from tuchanka.node.restore import on_boot
from tuchanka.node.restore.facts import CopySeen
from tuchanka.node.restore.node_command import start_after_boot
from tuchanka.node.restore.on_boot import BootRestorer
from tuchanka.node.restore.ranking import Found
from tuchanka.stacks.pacemaker.render.files import node_settings


def at(position: int, marks: Marks | None = None, *, timeline: int = 1, system: str = "7") -> CopySeen:
    return CopySeen(ControlData("shut down", timeline, f"0/{position:X}", system), marks=marks)


class Nodes:
    """Two nodes that run the real start at boot. ``shown`` has what each node's server answers."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.copies = {A: at(50), B: at(40)}
        self.shown: dict[str, str] = {}
        self.said: dict[str, list[str]] = {A: [], B: []}
        self.started: dict[str, float] = {}
        self.scores: dict[str, str] = {}
        self.is_cut = False
        self.primary, self.refusal, self.has_other_wal = "", "No route to host", False
        self.provider, self.plan = FakeProvider(self.answer), AsyncMock(return_value=())
        make(self.provider, A, B)
        monkeypatch.setattr(on_boot, "inspect_copy", AsyncMock(side_effect=lambda node, _: self.copies[node.name]))
        monkeypatch.setattr(on_boot, "has_other_wal", AsyncMock(side_effect=lambda *_: self.has_other_wal))
        monkeypatch.setattr(BootRestorer, "plan", self.plan)

    def answer(self, step: Step) -> Completed:
        node = step.machine
        if "replication=true" in step.what:
            return self.ask(B if node == A else A, step.what)
        if "quorumtool" in step.what:
            return Completed(0, node if self.is_cut else f"{A} {B}", "")
        if "systemd-run" in step.what:
            self.shown[node] = "\n".join(["5432", *re.findall(r"-c tuchanka\.\w+=(\S+)", step.what)])
        elif step.what == f"systemctl stop {on_boot.SHOWN}":
            self.shown.pop(node, None)
        elif re.match("systemctl start .*pacemaker", step.what):
            assert node not in self.shown
            self.started[node], self.shown[node] = time.monotonic() - self.began, "5432"
            self.primary = node if self.scores.get(node) == node else self.primary
        elif scored := re.findall(r"--node (\S+) --name master-krogan2 --update", step.stdin):
            (self.scores[node],) = scored
            assert step.stdin.count("--delete") == 1
        return Completed(int("is-active" in step.what and node not in self.started), "", "")

    def ask(self, node: str, question: str) -> Completed:
        if node not in self.shown:
            return Completed(2, "", f"psql: error: {self.refusal}")
        if "IDENTIFY_SYSTEM" in question:
            return Completed(0, f"{self.copies[node].data.system}|1|0/40|", "")
        if "transaction_read_only" in question:
            return Completed(0, "off" if node == self.primary else "on", "")
        return Completed(0, self.shown[node], "")

    def boot(self, delays_s: dict[str, float]) -> None:
        async def boot_node(node: str) -> None:
            self.began = time.monotonic()
            await asyncio.sleep(delays_s[node])
            settings = node_settings(CLUSTER, node)
            await start_after_boot(BootRestorer(self.provider.machine(node), settings, self.said[node].append))

        async def boot_all() -> None:
            async with asyncio.timeout(1000):
                await asyncio.gather(*map(boot_node, delays_s))

        clock.run(boot_all())

    def give_copies(self, sole: Found, peer: Found) -> None:
        for node, copy in ((B, sole), (A, peer)):
            self.copies[node] = CopySeen(copy.data, log=copy.log, marks=copy.marks)
        self.has_other_wal = len({sole.common, peer.common} - {""}) > 1


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> Nodes:
    return Nodes(monkeypatch)


@pytest.mark.parametrize(("position", "best"), [(40, A), (50, A), (60, B)])
def test_no_node_starts_before_all_are_there_and_all_choose_the_same_copy(nodes: Nodes, position: int, best: str):
    nodes.copies[B] = at(position)
    nodes.boot({A: 0, B: 100})
    assert nodes.scores == {A: best, B: best}
    assert min(nodes.started[A], nodes.started[B]) > 100
    assert nodes.said[A][:2] == [f"waiting for {B}, which may have newer data", nodes.said[B][0]]


def test_a_copy_of_an_older_timeline_is_restored_after_the_start(nodes: Nodes):
    nodes.copies[B] = at(40, timeline=2)
    nodes.boot({A: 0, B: 0})
    assert (nodes.scores, [*nodes.started], nodes.plan.await_count) == ({B: B}, [B], 1)


@pytest.mark.parametrize("marks", [None, ALONE])
def test_a_node_follows_a_running_primary_only_by_a_plan(nodes: Nodes, marks: Marks | None):
    nodes.copies[A], nodes.shown[B], nodes.primary = at(50, marks), "5432", B
    nodes.boot({A: 0})
    assert (nodes.started, nodes.plan.await_count) == ({}, 1)


@pytest.mark.parametrize("marks", [STANDBY, ALONE])
def test_only_a_sole_copy_joins_a_cluster_without_a_primary_at_once(nodes: Nodes, marks: Marks):
    nodes.copies[A], nodes.shown[B] = at(50, marks), "5432"
    nodes.boot({A: 0})
    assert (nodes.started[A] < 1, nodes.scores) == (marks.sole, {})


@pytest.mark.parametrize(
    ("copy", "has_other_wal"),
    [(at(40, system="8"), False), (at(40), True), (replace(at(96), log=Log("0/60", first="0/60")), False)],
    ids=["another database", "two primaries", "pg_resetwal"],
)
def test_copies_that_no_lsn_orders_are_left_to_an_administrator(nodes: Nodes, copy: CopySeen, has_other_wal: bool):
    nodes.copies[B], nodes.has_other_wal = copy, has_other_wal
    nodes.boot({A: 0, B: 20})
    assert not nodes.started
    assert all("either node may have the only copy" in said[-1] for said in nodes.said.values())


@pytest.mark.parametrize("damage", [{"data": None}, {"half_rewound": True}, {"stray": True}])
def test_unusable_data_is_not_shown(nodes: Nodes, damage: dict[str, object]):
    nodes.copies[A] = replace(at(50, ALONE), **damage)
    with raises_code(DeploymentError, "no-usable-data"):
        nodes.boot({A: 0})


@pytest.mark.parametrize("late", [A, B])
@pytest.mark.parametrize("case", DISPUTES)
def test_a_contradicted_sole_copy_does_not_start(nodes: Nodes, case: str, late: str):
    nodes.give_copies(*DISPUTES[case][:2])
    nodes.refusal = "Connection refused"
    nodes.boot({A: 0, B: 0, late: 40})
    assert not nodes.started
    assert all(f"{B} was running alone, but {A}" in said[-1] for said in nodes.said.values())


@pytest.mark.parametrize(
    "case", ["the standby is behind", "the same WAL", "before the promotion", "after the promotion"]
)
def test_a_sole_copy_goes_first(nodes: Nodes, case: str):
    nodes.give_copies(*AGREEMENTS[case])
    nodes.boot({A: 0, B: 0})
    assert (nodes.primary, {*nodes.scores.values()}) == (B, {B})


@pytest.mark.parametrize(
    ("refusal", "wait_s"), [("No route to host", on_boot.SEEN_S), ("Connection refused", on_boot.BOOTING_S)]
)
def test_a_sole_copy_starts_without_its_peer(nodes: Nodes, refusal: str, wait_s: float):
    nodes.copies[A], nodes.refusal = at(50, ALONE), refusal
    nodes.boot({A: 0})
    assert wait_s < nodes.started[A] < wait_s + 2


@pytest.mark.parametrize(
    "copy",
    [at(30), at(60, STANDBY), at(30, ALONE), replace(at(40), log=Log("0/28"))],
    ids=["less WAL", "more WAL", "sole", "level for that release"],
)
def test_a_node_of_an_earlier_release_chooses_the_same_copy(nodes: Nodes, copy: CopySeen):
    nodes.copies[B], nodes.shown[A] = copy, "5432\n1:40:7"
    nodes.boot({B: 0})
    (position,) = re.findall(r"tuchanka\.reached=1:(\d+):7 ", " ".join(nodes.provider.commands(B)))
    assert nodes.scores == {B: B if int(position) > 40 else A}


def test_a_run_by_hand_is_recorded_and_the_signal_is_flushed_before_a_copy_is_shown(nodes: Nodes):
    nodes.copies = {A: at(50, replace(STANDBY, has_unrecorded_run=True)), B: at(40, STANDBY)}
    nodes.boot({A: 0, B: 0})
    assert re.search(
        r"(?s)krogan2 record\n.*standby.signal\nsync .*systemd-run", "\n".join(nodes.provider.commands(A))
    )


@pytest.mark.parametrize("booted", [[A, B], [B]], ids=["a cold start", "a cluster without a primary"])
def test_a_standby_starts_pacemaker_only_as_a_member_beside_its_peer(nodes: Nodes, booted: list[str]):
    nodes.copies, nodes.is_cut = {A: at(50, ALONE), B: at(40, STANDBY)}, True
    if A not in booted:
        nodes.shown[A] = "5432"
    with pytest.raises(DeadlineExceeded, match="a Corosync membership"):
        nodes.boot(dict.fromkeys(booted, 0))
    assert [*nodes.started] == booted[:-1]
