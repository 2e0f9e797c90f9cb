"""Nodes that start a cluster by themselves: whose copy is first, and that nobody begins without all of them."""

import asyncio
import re
from collections.abc import Callable

import pytest

from tests.fake_machines import FakeProvider, Step
from tests.stacks.pacemaker.views import CLUSTER, A, B
from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Completed
from tuchanka.node.restore import on_boot
from tuchanka.node.restore.on_boot import Reached, begin_together, best
from tuchanka.stacks.pacemaker.render.files import node_settings

SYSTEM = "7581234567890123456"
CONTROL = f"""\
Database system identifier:           {SYSTEM}
Database cluster state:               shut down
Latest checkpoint location:           0/5000028
Latest checkpoint's TimeLineID:       1
Minimum recovery ending location:     0/0
Min recovery ending loc's timeline:   0
"""
Answer = Callable[[int], str]


def test_what_a_server_shows_is_read_and_anything_else_is_not():
    reached = Reached(3, 0x5000028, SYSTEM)
    assert Reached.read(str(reached)) == reached
    assert [Reached.read(text) for text in ("", "off", "7:x:1")] == [None] * 3


@pytest.mark.parametrize(
    ("copies", "first"),
    [
        ({A: (1, 50), B: (1, 40)}, A),
        ({A: (1, 50), B: (2, 40)}, B),
        ({A: (1, 50), B: (1, 50)}, B),
    ],
    ids=["further on", "a newer timeline", "level: at home"],
)
def test_the_copy_with_all_commits_is_first(copies: dict[str, tuple[int, int]], first: str):
    assert best({node: Reached(*one, SYSTEM) for node, one in copies.items()}, home=B) == first


def begin(monkeypatch: pytest.MonkeyPatch, other: Answer) -> tuple[str, list[str], FakeProvider]:
    """Boot a node whose data ended at 0/5000028; ``other`` is what the other one's server shows at each look."""
    monkeypatch.setattr(on_boot, "SEEN_S", 0)
    monkeypatch.setattr(on_boot, "LOOK_S", 0.01)
    looks = 0

    def answer(step: Step) -> Completed:
        nonlocal looks
        if step.stdin.startswith("cd /\n") and "@@control" in step.stdin:
            return Completed(0, f"@@control\n{CONTROL}@@wal\n", "")
        if "is-active" in step.what:
            return Completed(3, "", "")
        if f"SHOW {on_boot.SETTING}" in step.what:
            looks += 1
            return Completed(0, other(looks), "")
        if "IDENTIFY_SYSTEM" in step.what:
            return Completed(0, f"{SYSTEM}|1|0/4000000|", "")
        return Completed(0, "", "")

    provider, said = FakeProvider(answer), list[str]()
    machine = provider.machine(A)
    machine.on = True
    done = asyncio.run(begin_together(machine, node_settings(CLUSTER, A), said.append))
    return done, said, provider


def test_nobody_begins_before_all_are_there_and_then_with_the_best(monkeypatch: pytest.MonkeyPatch):
    done, said, provider = begin(monkeypatch, lambda look: f"5432\n1:{0x4000000}:{SYSTEM}" if look > 3 else "")
    assert done == "begun"
    assert said == [
        f"waiting for {B}, which may have newer data",
        f"krogan2: {A} has all commits, up to 0/5000028",
    ]
    ran = provider.commands(A)
    shown = next(at for at, line in enumerate(ran) if f"{on_boot.SETTING}=1:{0x5000028}:{SYSTEM}" in line)
    ended = next(at for at, line in enumerate(ran) if line == f"systemctl stop {on_boot.SHOWN}" and at > shown)
    started = next(at for at, line in enumerate(ran) if "start corosync" in line)
    assert shown < ended < started
    scores = next(step.stdin for step in provider.steps if "crm_attribute" in step.stdin)
    assert re.findall(r"--node (\S+) --name master-krogan2 (--\w+)", scores) == [(A, "--update"), (B, "--delete")]


@pytest.mark.parametrize(
    ("shows", "why"),
    [("5432", "runs"), (f"5432\n2:{0x4000000}:{SYSTEM}", "behind")],
    ids=["the cluster runs there", "another was promoted since"],
)
def test_who_is_behind_or_late_does_not_begin(monkeypatch: pytest.MonkeyPatch, shows: str, why: str):
    done, _, provider = begin(monkeypatch, lambda _: shows)
    assert done == why
    assert not [line for line in provider.commands(A) if line.startswith("systemctl start")]


def test_data_of_another_database_cluster_is_left_to_a_person(monkeypatch: pytest.MonkeyPatch):
    with pytest.raises(DeploymentError, match="either node may have the only copy"):
        begin(monkeypatch, lambda _: f"5432\n1:{0x4000000}:1")
