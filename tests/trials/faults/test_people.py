"""What people do to a cluster: that it is done where it should be, and that only what was done is taken back."""

import asyncio
import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.fake_machines import FakeProvider, use_stack
from tests.made import MadeLab, make
from tuchanka.cluster.contract.restore import Restore
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.stacks.pacemaker.stack import Pacemaker
from tuchanka.topology.instance import Instance
from tuchanka.topology.load import load
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.fault import Target
from tuchanka.trials.faults.people import aftermath, mistakes, surroundings
from tuchanka.trials.faults.targets import make_target

TOPOLOGY = load(None)
PAIR = TOPOLOGY.cluster("tuchanka2")
A, B = "tuchanka2a", "tuchanka2b"
MISTAKES = (*mistakes.MISTAKES, *surroundings.MISTAKES)
SCRIPTS = {
    **{f"{one.name} {number}": script for one in MISTAKES for number, (_, script) in enumerate(one.steps)},
    **{f"{one.name} undone": one.undo for one in MISTAKES},
    "second primary": aftermath.START,
    "second primary undone": aftermath.STOP,
}


class Takes(Pacemaker):
    """The first of its nodes has the primary; one that was off isn't in the cluster before it is restored."""

    def __init__(self, provider: FakeProvider) -> None:
        self.provider = provider
        self.cluster = {A, B}
        self.restores: list[str] = []

    async def read_roles(self, lab: Lab, cluster: Cluster, instance: Instance) -> Mapping[str, str]:
        del lab, cluster
        self.cluster -= {name for name in self.cluster if not self.provider.machine(name).on}
        roles = dict(zip(sorted(self.cluster), ["primary", "standby"], strict=False))
        return {name: roles.get(name, "stopped") for name in instance.nodes}

    async def plan_cold_start(self, *_: object) -> None:
        """One of them serves."""

    async def plan_restore(self, lab: Lab, cluster: Cluster, node: str, *_: object, force: bool = False) -> Restore:
        del lab, cluster

        async def restore(progress: Progress) -> None:
            del progress
            self.cluster.add(node)
            self.restores.append(f"{node}{' by force' * force}")

        return Restore((), restore)

    async def bring_up(self, lab: Lab, cluster: Cluster, progress: Progress) -> None:
        del lab, progress
        self.restores.append(f"{cluster.name}, after {len(self.provider.steps)} steps")


@pytest.fixture
def provider() -> FakeProvider:
    provider = FakeProvider()
    make(provider, A, B)
    return provider


@pytest.fixture
def stack(provider: FakeProvider) -> Takes:
    return Takes(provider)


@pytest.fixture
def lab(tmp_path: Path, provider: FakeProvider, stack: Takes) -> Lab:
    folder = StateFolder(tmp_path)
    use_stack(stack)
    return MadeLab(folder, TOPOLOGY, provider)


def target_of(lab: Lab, fault: str) -> Target:
    found = CATALOGUE[fault]
    return make_target(lab, PAIR, PAIR.instances[0], found, A if found.scope == "node" else PAIR.name, A)


def told(provider: FakeProvider, script: str) -> list[str]:
    """The machines that ran a script."""
    return [step.machine for step in provider.steps if script in step.stdin]


@pytest.mark.parametrize("script", SCRIPTS.values(), ids=SCRIPTS)
def test_a_script_is_one(script: str):
    done = subprocess.run(["sh", "-n"], input=f"{{\n{script}\n}}", text=True, capture_output=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


def test_what_was_done_is_taken_back_once_on_every_node(lab: Lab, provider: FakeProvider):
    fault = CATALOGUE["replay-paused"]
    target, (done, undone) = target_of(lab, fault.name), ("pg_wal_replay_pause()", "pg_wal_replay_resume()")
    asyncio.run(fault.heal(target))
    assert provider.steps == []
    asyncio.run(fault.apply(target))
    for _ in range(2):
        asyncio.run(fault.heal(target))
    assert (told(provider, done), told(provider, undone)) == ([B], [A, B])


def test_the_password_is_in_no_argument(lab: Lab, provider: FakeProvider):
    asyncio.run(CATALOGUE["password-changed"].apply(target_of(lab, "password-changed")))
    secret = lab.secrets().replication
    assert told(provider, secret) == [A]
    assert not [step for step in provider.steps if secret in step.what]


def test_old_data_on_a_standby_and_commits_that_wait_last_until_the_healing(lab: Lab):
    alone = {one.name: CATALOGUE[one.name].returns(target_of(lab, one.name)) for one in MISTAKES}
    assert {name for name, returns in alone.items() if not returns} == {
        "replay-paused",
        "settings-unequal",
        "commits-wait",
    }


def test_a_tablespace_is_there_when_the_lost_node_is_restored(lab: Lab, provider: FakeProvider, stack: Takes):
    fault = CATALOGUE["tablespace-outside-then-primary"]
    asyncio.run(fault.apply(target_of(lab, fault.name)))
    assert not provider.machine(A).on
    asyncio.run(fault.heal(target_of(lab, fault.name)))
    dropped = next(number for number, step in enumerate(provider.steps) if "drop tablespace" in step.stdin)
    assert stack.restores == [f"tuchanka2, after {dropped} steps"]


def test_a_second_primary_is_started_after_the_failover_and_its_node_restored_by_force(
    lab: Lab, provider: FakeProvider, stack: Takes
):
    fault = CATALOGUE["second-primary"]
    asyncio.run(fault.apply(target_of(lab, fault.name)))
    assert [step.verb for step in provider.steps] == ["power_off", "power_on", "run"]
    assert told(provider, aftermath.START) == [A]
    stack.cluster.clear()  # there is nothing to restore it from: that is for the next healing
    asyncio.run(fault.heal(target_of(lab, fault.name)))
    assert stack.restores == []
    stack.cluster.add(B)
    for _ in range(2):
        asyncio.run(fault.heal(target_of(lab, fault.name)))
    assert stack.restores == [f"{A} by force"]


def test_the_old_primary_is_alone_when_its_cluster_is_started(
    lab: Lab, provider: FakeProvider, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(aftermath, "SERVED_S", 0.0)
    monkeypatch.setattr(aftermath, "ALONE_S", 0.0)
    asyncio.run(CATALOGUE["stale-primary"].apply(target_of(lab, "stale-primary")))
    assert [f"{step.machine} {step.verb}" for step in provider.steps] == [
        *(f"{A} power_off", f"{B} power_off", f"{A} power_on", f"{A} run")
    ]
    assert CATALOGUE["stale-primary"].unfit(TOPOLOGY.cluster("tuchanka4")) == "tuchanka4 has more than two nodes"
