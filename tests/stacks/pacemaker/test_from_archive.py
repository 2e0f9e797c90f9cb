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
from tuchanka.cluster.deployment.progress import Silent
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
        "list_problems": lambda *_: (),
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
    ("corosync", "differences", "starts"),
    [
        ("active", {}, 1),
        ("activating", {}, 1),
        ("inactive", {}, 0),
        ("active", {"stack_running": True}, 0),
        ("active", {"silent": True}, 0),
        ("active", {"power": "off"}, 0),
        ("active", {"work": ("a rewind",)}, 0),
    ],
)
def test_a_ban_completes_the_start_of_a_node_that_runs_only_corosync(monkeypatch, corosync, differences, starts):
    node = SimpleNamespace(name="tuchanka2b", power="on", silent=False, stack_running=False, work=())
    vars(node).update(differences)
    monkeypatch.setattr(bans, "control", control := AsyncMock())
    control.find_contact.return_value.state = SimpleNamespace(node=lambda _: node)
    machine = SimpleNamespace(run=AsyncMock(return_value=SimpleNamespace(stdout=f"{corosync}\n")))
    asyncio.run(bans.ban_copies(SimpleNamespace(machine=lambda _: machine), PAIR, "krogan2", [node.name], print))
    assert control.join_units.await_count == starts
