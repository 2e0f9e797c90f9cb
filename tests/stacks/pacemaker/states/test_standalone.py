"""What ``restore --standalone`` refuses, and in which order it promotes the last node."""

import re
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from tests import clock
from tests.refusals import raises_code
from tests.stacks.pacemaker.fake_node import Copy
from tests.stacks.pacemaker.test_cold_start import COPY, PAIR, SOLE, A, B, Nodes
from tuchanka.base.errors import RestoreRefused, TuchankaError
from tuchanka.base.runner import Completed
from tuchanka.cluster.contract.restore import Restore
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.node.pair.marks import EPOCH_LEAP
from tuchanka.stacks.pacemaker.restore import standalone


@pytest.fixture
def nodes(monkeypatch: pytest.MonkeyPatch) -> Nodes:
    nodes = Nodes(monkeypatch)
    effects = {
        "inspect_copy": lambda *_: replace(nodes.copies[B], marks=nodes.marks[B]),
        "stop_node": lambda _, node: nodes.done.append(f"{node.name} stop"),
        "observe": lambda *_: Copy(primary=False).cluster,
        "find_primary": lambda *_: None,
        "make_ready": None,
    }
    for name, effect in effects.items():
        monkeypatch.setattr(standalone, name, AsyncMock(side_effect=effect))
    return nodes


def plan(nodes: Nodes) -> Restore:
    return clock.run(standalone.plan(nodes.open_lab(), PAIR.cluster_of(B), B))


@pytest.mark.parametrize(
    ("probe", "answer"), [("observe", Copy().cluster), ("find_primary", A)], ids=["in", "outside"]
)
def test_a_primary_in_or_outside_the_cluster_is_not_rivalled(nodes: Nodes, probe: str, answer: object):
    getattr(standalone, probe).side_effect = lambda *_: answer
    with pytest.raises(RestoreRefused, match=f"has a primary on {A}"):
        plan(nodes)


@pytest.mark.parametrize("damage", [{"data": None}, {"half_rewound": True}])
def test_unusable_data_is_not_promoted(nodes: Nodes, damage: dict[str, object]):
    nodes.copies[B] = replace(COPY, **damage)
    with raises_code(RestoreRefused, "no-usable-data"):
        plan(nodes)


def test_the_plan_says_whether_commits_may_be_missing(nodes: Nodes):
    assert "other nodes may have commits" in plan(nodes).steps[0].text
    nodes.marks[B] = SOLE
    assert ("every acknowledged commit" in plan(nodes).steps[0].text, nodes.done) == (True, [])


@pytest.mark.parametrize("found", ["stopped", "standby", "primary"])
def test_the_copy_is_declared_sole_before_it_commits(nodes: Nodes, found: str, monkeypatch: pytest.MonkeyPatch):
    nodes.is_running, is_promoted = found != "stopped", found == "primary"
    monkeypatch.setattr(standalone, "is_standby", AsyncMock(return_value=not is_promoted))
    clock.run(plan(nodes).carry_out(Silent()))
    assert nodes.done == [f"{B} stop", *([] if is_promoted else [f"{B} declare {4 + EPOCH_LEAP}"])]
    commands = "\n".join(step.what + step.stdin for step in nodes.provider.steps)
    order = re.findall("declare|touch|systemd-run|tuchanka.standby|promote(?!d)|txid_current", commands)
    assert order == [
        *([] if is_promoted else ["touch", "systemd-run", "declare"]),
        "tuchanka.standby",
        "promote",
        "txid_current",
    ]


@pytest.mark.parametrize("failing", ["systemd-run", "has ended its replay"], ids=["start", "replay"])
def test_a_copy_that_fails_is_stopped_and_gets_no_mark(nodes: Nodes, failing: str):
    answer = nodes.answer
    nodes.answer = lambda step: Completed(1, "", "FATAL") if failing in step.what else answer(step)
    with pytest.raises(TuchankaError):
        clock.run(plan(nodes).carry_out(Silent()))
    assert nodes.done == [f"{B} stop"]
    assert "systemctl stop tuchanka-standalone" in nodes.provider.steps[-1].what
