"""A lab of virtual machines: the example's cluster, or one machine of it."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

from tests.real.lab import RealLab
from tuchanka.base.waiting import at_pace
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.machines.base import Machine, make_ready
from tuchanka.machines.providers import registry
from tuchanka.manage.install import machines
from tuchanka.topology.load import load

EXAMPLE = Path(__file__).parents[3] / "examples" / "vm.toml"
UP_S = 900.0
WATCHDOG_S = 5


class VirtualLab(RealLab):
    """Every command names its topology. What looks at a container's processes doesn't work here."""

    def argv(self, *words: str) -> list[str]:
        program, *rest = super().argv(*words)
        return [program, "--topology", str(EXAMPLE), *rest]

    def up(self) -> None:
        self.run("up", seconds=UP_S)


def on_one_machine(place: RealLab, name: str, work: Callable[[Lab, Machine], Awaitable[None]]) -> None:
    """Boot one machine of the example, without a cluster, and do the work on it."""
    topology = load(EXAMPLE)
    folder = StateFolder(place.folder)
    folder.create(EXAMPLE.read_text(), topology.provider)
    lab = Lab(folder, topology, registry.make(place.folder, topology, watchdog_s=WATCHDOG_S))

    async def use() -> None:
        await lab.provider.make_image(lambda _: None)
        await lab.provider.prepare()
        machine = lab.machine(name)
        await machines.create(lab, machine, lambda _: None)
        await machine.snapshot("create")
        await make_ready(machine)
        try:
            await work(lab, machine)
        finally:
            # Our connection to it ends with the machine; else it would last as long as this process.
            await machine.power_off()

    with at_pace(registry.kind(topology.provider).pace(topology)):
        asyncio.run(use())
