"""A cluster that starts from copies of its archive: what is stopped how, and when the others' data is given up."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from tests.fake_machines import FakeProvider
from tuchanka.cluster.contract.restore import Refill
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent, ignore_note
from tuchanka.stacks.pacemaker.restore import bans, from_archive
from tuchanka.topology.load import load

TOPOLOGY = load(None)
PAIR = TOPOLOGY.cluster("tuchanka2")


@pytest.mark.parametrize(
    ("is_running", "has_old_data", "away", "expected"),
    [
        (True, True, (), ["ban", "promote", "rebuild", "healthy"]),
        (True, False, ("tuchanka2b",), ["off", "plan", "start", "restore"]),
        (False, False, (), ["off", "off", "plan", "start", "ban", "rebuild", "restore", "healthy"]),
        (False, True, (), ["stop", "plan", "start", "ban", "rebuild", "restore", "healthy"]),
    ],
)
def test_a_running_cluster_only_bans_the_instance(
    tmp_path: Path, monkeypatch, is_running, has_old_data, away, expected
):
    done: list[str] = []

    def does(name: str) -> AsyncMock:
        return AsyncMock(side_effect=lambda *_, **__: done.append(name))

    node = SimpleNamespace(name="tuchanka2a", stack_running=is_running, online=is_running)
    state = SimpleNamespace(nodes=[node], node=lambda _: node, quorum=SimpleNamespace(quorate=is_running))
    replaced = {
        **dict.fromkeys(("observe", "observe_until_known"), AsyncMock(return_value=state)),
        "problems": lambda *_: (),
        "control": AsyncMock(stop_nodes=does("stop"), wait_healthy=does("healthy")),
        "bring_up": AsyncMock(start_from_nothing=does("start"), restore_all=does("restore")),
        "cold_start": AsyncMock(plan=does("plan")),
        "bans": AsyncMock(ban_copies=does("ban")),
        "promote_copy": does("promote"),
        "RemoteRestorer": lambda *_, **__: AsyncMock(make_standbys=does("rebuild")),
    }
    for name, value in replaced.items():
        monkeypatch.setattr(from_archive, name, value)
    provider = FakeProvider(before=lambda step: done.append("off") if step.verb == "power_off" else None)
    refill = Refill("krogan2", "tuchanka2a", has_old_data=has_old_data)
    swap = from_archive.PacemakerSwap(Lab(StateFolder(tmp_path), TOPOLOGY, provider), PAIR, [refill], away)
    for step in (swap.stop, swap.promote, swap.rebuild):
        asyncio.run(step(Silent()))
    assert done == expected


@pytest.mark.parametrize(
    ("differences", "is_stopped"),
    [({}, True), ({"stack_running": True}, False), ({"silent": True}, False), ({"power": "off"}, False)],
)
def test_a_ban_stops_a_server_that_runs_without_pacemaker(tmp_path: Path, monkeypatch, differences, is_stopped):
    node = SimpleNamespace(name="tuchanka2b", power="on", silent=False, stack_running=False)
    vars(node).update(differences)
    monkeypatch.setattr(bans, "observe", AsyncMock(return_value=SimpleNamespace(node=lambda _: node)))
    monkeypatch.setattr(bans, "control", AsyncMock())
    monkeypatch.setattr(bans, "pg_ctl", pg_ctl := AsyncMock())
    lab = Lab(StateFolder(tmp_path), TOPOLOGY, FakeProvider())
    asyncio.run(bans.ban_copies(lab, PAIR, "krogan2", [node.name], ignore_note))
    assert [call.args[0].name for call in pg_ctl.stop.await_args_list] == [node.name] * is_stopped
