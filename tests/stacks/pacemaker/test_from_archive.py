"""A cluster that starts from copies of its archive: what is stopped how, and when the others' data is given up."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.fake_machines import FakeProvider
from tuchanka.cluster.contract.restore import Refill
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Note, Silent
from tuchanka.stacks.pacemaker.restore import from_archive
from tuchanka.topology.load import load

TOPOLOGY = load(None)
PAIR = TOPOLOGY.cluster("tuchanka2")


@pytest.mark.parametrize(
    ("has_old_data", "alone", "away", "expected"),
    [
        (False, True, ("tuchanka2b",), ["off", "fill", "aside", "plan", "start", "restore"]),
        (False, True, (), ["off", "off", "fill", "aside", "plan", "start", "restore", "healthy"]),
        (True, True, (), ["stop", "fill", "aside", "plan", "start", "restore", "healthy"]),
        (True, False, (), ["stop", "fill", "plan", "start", "restore", "healthy"]),
    ],
)
def test_a_copy_is_filled_while_nothing_runs(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    has_old_data: bool,
    alone: bool,
    away: tuple[str, ...],
    expected: list[str],
) -> None:
    done: list[str] = []

    def does(name: str) -> Callable[..., Awaitable[Any]]:
        async def one(*_: object, **__: object) -> None:
            done.append(name)

        return one

    async def fill(note: Note) -> None:
        note("copying")
        done.append("fill")

    monkeypatch.setattr(
        from_archive, "control", SimpleNamespace(stop_nodes=does("stop"), wait_healthy=does("healthy"))
    )
    starts = SimpleNamespace(start_from_nothing=does("start"), restore_all=does("restore"))
    monkeypatch.setattr(from_archive, "bring_up", starts)
    monkeypatch.setattr(from_archive, "cold_start", SimpleNamespace(plan=does("plan")))
    monkeypatch.setattr(from_archive, "put_others_aside", does("aside"))
    provider = FakeProvider(before=lambda step: done.append("off") if step.verb == "power_off" else None)
    lab = Lab(StateFolder(tmp_path), TOPOLOGY, provider)
    refill = Refill("krogan2", "tuchanka2a", "the end", fill, alone=alone, has_old_data=has_old_data)
    asyncio.run(from_archive.start_from(lab, PAIR, [refill], Silent(), away))
    assert done == expected
