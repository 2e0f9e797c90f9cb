"""A fault that does nothing, and a target on machines in memory."""

from pathlib import Path

from tests.fake_machines import FakeProvider
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.topology.load import load
from tuchanka.trials.faults.fault import Fault, HealRank, Scope, Target


async def apply(target: Target) -> float:
    del target
    return 0.0


async def heal(target: Target) -> None:
    del target


def described(scope: Scope) -> Fault:
    return Fault("nothing", "power", scope, (), "does nothing", "nothing", "nothing", apply, heal, HealRank.POWER)


def target_of(folder: Path, provider: FakeProvider, cluster: str, node: str, instance: str | None) -> Target:
    """A target on a fake machine that is on."""
    topology = load(None)
    lab = Lab(StateFolder(folder), topology, provider)
    provider.machine(node).on = True
    found = topology.cluster(cluster)
    return Target(lab, node, (lab.machine(node),), found, found.instance(instance) if instance else None, node)
