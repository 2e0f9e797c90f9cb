"""Machines that a fake lab has."""

from tests.fake_machines import FakeProvider
from tuchanka.cluster.deployment.folder import STAGES
from tuchanka.cluster.deployment.model import Lab


class MadeLab(Lab):
    """A lab that needs no state folder: a machine without recorded stages has those that name its snapshots."""

    def stages(self, name: str) -> tuple[str, ...]:
        snapshots = self.provider.machine(name).snapshots()
        return self.folder.read_stages().get(name, tuple(stage for stage in STAGES if stage in snapshots))


def make(provider: FakeProvider, *names: str) -> None:
    """Let the lab have the machines of these names: on, with all stages behind them."""
    for name in names:
        machine = provider.machine(name)
        machine.on = True
        machine.kept.append(("setup", {}))
