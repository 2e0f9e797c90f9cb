"""New passwords are put in force on all running nodes or on none: a node with another key leaves the cluster."""

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.conftest import ROOT
from tests.fake_machines import use_stack
from tuchanka.base.errors import MachineError
from tuchanka.base.files import File
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.install import renewal
from tuchanka.stacks.pacemaker import configuration
from tuchanka.topology.load import load

TOPOLOGY = load(ROOT / "tests/servers.toml")


class Node:
    """Records the steps of a renewal, and fails at one of them."""

    def __init__(self, name: str, fails_at: str = "") -> None:
        self.name, self.fails_at, self.steps = name, fails_at, list[str]()

    def take(self, step: str) -> None:
        if step == self.fails_at:
            raise MachineError("the connection was lost", where=self.name)
        self.steps.append(step)

    async def put(self, _: Mapping[str, File]) -> None:
        self.take("stage")

    async def run(self, argv: Sequence[str], **_: object) -> Completed:
        if "replace" in argv or argv[0] == "corosync-cfgtool":
            self.take("replace" if "replace" in argv else "reload")
        return Completed(0, "", "")


@pytest.mark.parametrize(
    ("running", "fails_at", "steps"),
    [
        (True, "stage", ["stage"]),
        (True, "replace", ["stage", "replace"]),
        (False, "stage", ["stage", "replace", "reload"]),
    ],
)
def test_corosync_is_reloaded_only_when_every_running_node_has_the_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, running: bool, fails_at: str, steps: list[str]
):
    nodes = {"pg1": Node("pg1"), "pg2": Node("pg2", fails_at)}
    states = [SimpleNamespace(name=name, online=running or name == "pg1", stack_running=False) for name in nodes]

    async def observe(*_: object) -> SimpleNamespace:
        return SimpleNamespace(instances=[SimpleNamespace(name="shop", primary="pg1")], nodes=states)

    monkeypatch.setattr(configuration, "observe_for_decision", observe)
    lab: Any = SimpleNamespace(topology=TOPOLOGY, folder=StateFolder(tmp_path), machine=nodes.get, made=bool)
    lab.path, lab.secrets = tmp_path, lambda: Deployment.secrets(lab)
    use_stack(SimpleNamespace(observe=observe))
    lab.secrets()
    renewal.renew(lab, renewal.Renewable.PASSWORDS)
    (failure,) = asyncio.run(renewal.catch_up(lab, TOPOLOGY.clusters[0], Silent()))
    assert (failure.where, nodes["pg1"].steps) == ("pg2", steps)
    nodes["pg2"].fails_at = ""
    assert not asyncio.run(renewal.catch_up(lab, TOPOLOGY.clusters[0], Silent()))
    assert (nodes["pg1"].steps[-1], nodes["pg2"].steps[-1]) == ("reload", "replace")
