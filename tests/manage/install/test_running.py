"""A lab that is kept while it runs, on machines in memory."""

import asyncio
from pathlib import Path

import pytest

from tests.fake_machines import FakeMachine, FakeProvider
from tests.manage.install.test_pipeline import NODES, TOPOLOGY, WITNESS, new_lab
from tests.refusals import raises_code
from tuchanka.base.errors import InputError
from tuchanka.base.files import File
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.install import pipeline


class KeptRunning(FakeMachine):
    """A machine whose disk can be kept while it is on, with its memory or without."""

    with_memory: tuple[str, ...] = ()

    async def save(self, name: str) -> None:
        assert self.is_frozen
        self._take("save", name)
        self.kept.append((name, dict(self.files)))
        self.with_memory = (*self.with_memory, name)

    def saved(self) -> tuple[str, ...]:
        return self.with_memory

    async def restore(self) -> None:
        self._take("restore")
        self.on = self.is_frozen = True


@pytest.fixture
def lab(tmp_path: Path) -> tuple[Lab, FakeProvider]:
    """A lab that is set up, with the witness and one node on."""
    lab, provider = new_lab(StateFolder(tmp_path))
    for machine in TOPOLOGY.machines:
        provider.machines[machine.name] = KeptRunning(machine.name, provider)
    asyncio.run(pipeline.setup(lab, TOPOLOGY.clusters, Silent()))
    asyncio.run(provider.machine(NODES[0]).power_on())
    return lab, provider


def verbs(provider: FakeProvider, since: int) -> list[tuple[str, str]]:
    wanted = {"pause", "save", "snapshot", "restore", "resume"}
    return [(step.verb, step.machine) for step in list(provider.steps)[since:] if step.verb in wanted]


def test_all_are_paused_before_one_is_kept_and_go_on_when_all_are(lab: tuple[Lab, FakeProvider]):
    made, provider = lab
    before = len(provider.steps)
    asyncio.run(pipeline.snapshot_running(made, "alive", Silent()))
    did = [verb for verb, _ in verbs(provider, before)]
    assert did[:2] == ["pause", "pause"]
    assert sorted(did[2:5]) == ["save", "save", "snapshot"]
    assert set(did[5:]) == {"resume"}
    assert provider.machine(NODES[0]).on
    assert not provider.machine(NODES[1]).on


def test_after_a_rollback_those_that_ran_go_on(lab: tuple[Lab, FakeProvider]):
    made, provider = lab
    asyncio.run(pipeline.snapshot_running(made, "alive", Silent()))
    provider.machine(NODES[0]).files["/later"] = File("")
    targets = pipeline.rollback_targets(made, "alive")
    asyncio.run(pipeline.roll_back(made, targets, Silent()))
    asyncio.run(pipeline.go_on_running(made, targets, Silent()))
    on = {name for name in (*NODES, WITNESS) if provider.machine(name).on}
    assert on == {NODES[0], WITNESS}
    assert not any(provider.machine(name).is_frozen for name in on)
    assert "/later" not in provider.machine(NODES[0]).files


def test_machines_that_cannot_are_left_alone(tmp_path: Path):
    made, provider = new_lab(StateFolder(tmp_path))
    asyncio.run(pipeline.setup(made, TOPOLOGY.clusters, Silent()))
    before = list(provider.steps)
    with raises_code(InputError, "no-live-snapshots", "--running"):
        asyncio.run(pipeline.snapshot_running(made, "alive", Silent()))
    assert list(provider.steps) == before
