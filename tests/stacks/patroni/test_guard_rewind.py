"""Patroni may not rewind commits that a subscription has confirmed, nor start a copy that was not rewound."""

import json
import subprocess
import sys
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from tuchanka.base.errors import CommandFailed
from tuchanka.base.runner import Completed
from tuchanka.node.guard import rewind
from tuchanka.node.guard.settings import NOT_REWOUND
from tuchanka.node.postgres import discarded_wal
from tuchanka.node.postgres.written import Tail
from tuchanka.stacks.patroni.render import PACKAGE, fill

CONTROL = """\
Database system identifier: 7000000123456
Database cluster state: shut down
Latest checkpoint location: 0/4000000
Latest checkpoint's TimeLineID: 2
Minimum recovery ending location: 0/0
Min recovery ending loc's timeline: 0
"""
ORIGINS = [{"id": 1, "name": "the subscription feed", "is_asynchronous": True}]


def answer_with(timeline: int, history: str) -> Completed:
    return Completed(0, json.dumps({"origins": ORIGINS, "timeline": timeline, "history": history or None}), "")


FORKED, SIBLING = answer_with(3, "1\t0/1000000\tx\n2\t0/3000000\tx"), answer_with(3, "1\t0/1000000\tx")


@pytest.mark.parametrize(
    ("answer", "commits", "saved", "objection"),
    [
        (FORKED, 2, "", "has 2 commits of the subscription feed"),
        (FORKED, 2, "shop/2-0-2000000-123456", "has 2 commits of the subscription feed"),
        (FORKED, 2, "shop/2-0-3000000-123456", ""),
        (FORKED, 0, "", ""),
        (answer_with(2, "1\t0/1000000\tx"), 2, "", ""),
        (answer_with(1, ""), 0, "", "on timeline 2, which the primary never had"),
        (SIBLING, 0, "", "on timeline 2, which the primary never had"),
        (SIBLING, 0, "shop/2-0-0-123456", ""),
        (CommandFailed("a", "psql", 2, "refused"), 0, "", "can't be checked"),
    ],
    ids=[
        "confirmed",
        "other WAL saved",
        "WAL saved",
        "no commits",
        "same timeline",
        "lower timeline",
        "lost successor",
        "all WAL saved",
        "no answer",
    ],
)
def test_a_rewind_that_may_discard_confirmed_commits_needs_a_restore(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    *,
    answer: object,
    commits: int,
    saved: str,
    objection: str,
):
    (tmp_path / saved).mkdir(parents=True, exist_ok=True)
    machine = Mock(run=AsyncMock(side_effect=[Completed(0, CONTROL, ""), answer]))
    monkeypatch.setattr(rewind, "ThisMachine", lambda _: machine)
    monkeypatch.setattr(rewind, "written_after", AsyncMock(return_value=Tail(origins={1: commits})))
    monkeypatch.setattr(discarded_wal, "SAVED", str(tmp_path))
    monkeypatch.setattr(sys, "argv", ["rewind-check", "a", "shop", "17", "data", "--source-server", "host=b"])
    assert rewind.main() == bool(objection)
    said = capsys.readouterr().out
    assert objection in said
    assert ("tuchanka restore a" in said) == bool(objection)


@pytest.mark.parametrize(("status", "outcome"), [(0, (0, "0\n")), (NOT_REWOUND, (0, "1\n")), (1, (-9, ""))])
def test_patroni_is_killed_if_a_failed_rewind_leaves_the_data(status: int, outcome: tuple[int, str]):
    script = fill(PACKAGE, "checked_rewind.j2", command=f"sh -c 'exit {status}'", not_rewound=NOT_REWOUND)
    patroni = subprocess.run(["sh", "-c", 'sh -c "$0"; echo $?', script], capture_output=True, text=True, check=False)
    assert (patroni.returncode, patroni.stdout) == outcome
