"""The role that follows from the answers of PostgreSQL, Corosync and Pacemaker."""

import os
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.stepped_time import SteppedTime
from tuchanka.node.role_check import observer
from tuchanka.node.role_check.answers import Role
from tuchanka.node.role_check.observer import EVERY_S, PROMOTING_S, SOON_FOR_S, SOON_S

PRIMARY, STREAMING, CUT_OFF = ["f", "9", '{"pg2": "sync"}', "f"], ["t", "7", "{}", "t"], ["t", "", "{}", "f"]
HERE, THERE = (Mock(stdout=f"resource shop-clone is running on: {node} Promoted\n") for node in ("pg1", "pg2"))


class Node:
    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._sources, self.time = Mock(is_rejected=False), SteppedTime(monkeypatch, observer)
        self.pacemaker = Mock(return_value=HERE)
        monkeypatch.setattr(observer, "Quorum", lambda: self._sources)
        monkeypatch.setattr(
            observer, "subprocess", Mock(run=self.pacemaker, TimeoutExpired=subprocess.TimeoutExpired)
        )
        self._looks = observer.Observer("shop", "pg1", self._sources).observe()

    def look(self, row: list[str] | None, *, quorum: bool | None = True) -> Role:
        self._sources.ask.return_value, self._sources.is_quorate.return_value = row, quorum
        return next(self._looks)[1]


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> Node:
    return Node(monkeypatch)


@pytest.mark.parametrize(
    ("row", "quorum", "role"),
    [
        (PRIMARY, True, Role("primary", True, 9, {"pg2": "sync"})),
        (PRIMARY, False, Role("primary", False, 9, {"pg2": "sync"}, is_inquorate=True)),
        (PRIMARY, None, Role("primary", False, 9, {"pg2": "sync"})),
        (STREAMING, True, Role("replica", True, 7)),
        (CUT_OFF, False, Role("replica")),
        (None, False, Role(is_inquorate=True)),
    ],
)
def test_a_role_is_confirmed_only_with_quorum(node: Node, row: list[str] | None, quorum: bool | None, role: Role):
    assert node.look(row, quorum=quorum) == role


def test_pacemaker_confirms_each_promotion_once(node: Node):
    node.pacemaker.side_effect = [THERE, subprocess.TimeoutExpired("crm_resource", 5), HERE, THERE]
    assert [node.look(PRIMARY).is_confirmed for _ in range(4)] == [False, False, True, True]
    node.look(STREAMING)
    assert not node.look(PRIMARY).is_confirmed


def test_the_agent_confirms_a_switchover_for_a_moment_and_only_with_quorum(
    node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(observer, "PROMOTING", f"{tmp_path}/{{}}")
    (tmp_path / "shop").touch()
    os.utime(tmp_path / "shop", (node.time.now, node.time.now))
    node.pacemaker.return_value = THERE
    assert [node.look(PRIMARY, quorum=quorum).is_confirmed for quorum in (False, True)] == [False, True]
    node.look(STREAMING)
    node.time.now += PROMOTING_S
    assert not node.look(PRIMARY).is_confirmed


def test_a_standby_that_has_lost_its_primary_is_watched_closely_for_a_while(node: Node):
    for row in (STREAMING, STREAMING, CUT_OFF, CUT_OFF):
        node.look(row)
    node.time.now += SOON_FOR_S
    node.look(CUT_OFF)
    assert node.time.sleeps == [EVERY_S, EVERY_S, SOON_S, EVERY_S]
