"""A trial of a cluster that heals itself runs no repair, and fails if the cluster needed one."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.trials.campaign.test_trial import CLUSTER, INSTANCE, A, B, World, now, world
from tuchanka.base.findings import Finding
from tuchanka.measure.analysis.verdict import judge
from tuchanka.node.common.files import CLEAR, PAUSE, RESUME
from tuchanka.trials.campaign import unattended
from tuchanka.trials.campaign.promises import must_heal_itself
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.ui.report.summary import summarise

__all__ = ["world"]
HEALING = replace(CLUSTER, rejoin="automatic", instances=(replace(INSTANCE, accept_loss=True),))


@pytest.fixture
def node(world: World, monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """The failed node, which is back ``away_s`` after the power cut."""
    node = SimpleNamespace(name=A, power="off", away_s=5.0, rejoin="", needs_administrator=False, failures={})

    async def observe(*_: object) -> SimpleNamespace:
        return SimpleNamespace(nodes=[node], instances=[], reached=0, backlog={})

    def list_problems(*_: object) -> tuple[Finding, ...]:
        return (
            (Finding("node-offline", f"{A} is not online"),) if world.cut and now() < world.cut + node.away_s else ()
        )

    world.cluster = HEALING
    monkeypatch.setattr(world, "observe", observe, raising=False)
    monkeypatch.setattr(type(world.lab), "made", lambda *_: True)
    monkeypatch.setattr(unattended, "list_problems", list_problems)
    monkeypatch.setattr(unattended, "list_findings", list_problems)
    monkeypatch.setattr(unattended, "STILL_S", 10.0)
    return node


def run_trial(world: World, folder: Path) -> tuple[bool, list[Any]]:
    (trial,) = summarise(judge(world.run(folder)))["trials"]
    assert world.healthy
    checks = [(check["outcome"], check["detail"]) for check in trial["checks"] if check["name"] == "unattended"]
    return trial["unattended"], checks


@pytest.mark.usefixtures("node")
def test_a_node_that_rejoins_is_not_repaired(world: World, tmp_path: Path) -> None:
    assert run_trial(world, tmp_path) == (True, [("kept", "")])
    assert not world.repaired


@pytest.mark.usefixtures("node")
def test_a_trial_clears_the_limits_and_resumes_after_an_operation(world: World, tmp_path: Path) -> None:
    world.fault = replace(world.fault, family="operations")
    world.run(tmp_path)
    commands = world.provider.commands(B)
    sent = [script for command in commands for script in (CLEAR, PAUSE, RESUME) if script in command]
    assert sent == [CLEAR, RESUME, PAUSE, RESUME]


def test_a_node_that_stays_away_fails_the_trial(world: World, node: SimpleNamespace, tmp_path: Path) -> None:
    node.away_s = 1000.0
    assert run_trial(world, tmp_path) == (False, [("violated", f"a command was needed: {A} is not online")])
    assert world.repaired


def test_a_node_that_asks_for_a_person_fails_the_trial(world: World, node: SimpleNamespace, tmp_path: Path) -> None:
    node.away_s, node.needs_administrator, node.rejoin = 8.0, True, "its storage has failed"
    detail = f"a command was needed: {A} waits for an administrator: its storage has failed"
    assert run_trial(world, tmp_path) == (False, [("violated", detail)])
    assert world.repaired


@pytest.mark.usefixtures("node")
def test_a_fault_that_needs_a_command_gets_one(world: World, tmp_path: Path) -> None:
    world.fault = replace(world.fault, needs_command=True)
    assert run_trial(world, tmp_path) == (False, [])
    assert world.repaired


def test_an_asynchronous_pacemaker_node_may_wait() -> None:
    asynchronous, fault = replace(CLUSTER, rejoin="automatic"), CATALOGUE["power-off"]
    assert not must_heal_itself(asynchronous, fault)
    assert must_heal_itself(replace(asynchronous, stack="patroni"), fault)
    assert not must_heal_itself(replace(HEALING, rejoin="manual"), fault)
