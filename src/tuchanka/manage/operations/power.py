"""Powers a lab's machines on and off."""

from collections.abc import Awaitable, Callable, Sequence

from tuchanka.base.errors import InputError
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.base import Machine, make_ready
from tuchanka.manage.install import pipeline
from tuchanka.manage.operations.up import stop_cluster


async def power_on(lab: Lab, machines: Sequence[Machine], progress: Progress) -> None:
    """Switch machines on, and wait until they take commands.

    Raises:
        InputError: one of them isn't made.
    """
    for machine in machines:
        if not lab.made(machine.name):
            hint = "create it with 'tuchanka up'"
            raise InputError("has not been created yet", where=machine.name, hint=hint, code="not-created")
    await pipeline.must_boot(lab, machines, progress)
    await lab.provider.prepare()
    await _on_each(machines, "power on", make_ready, progress)


async def shut_down(lab: Lab, machines: Sequence[Machine], progress: Progress) -> None:
    """Stop the clusters on these machines, and then their systems."""
    names = {machine.name for machine in machines}
    for cluster in lab.topology.clusters:
        if on := [node for node in lab.nodes(cluster) if node.name in names and await node.power_state() == "on"]:
            await stop_cluster(lab, cluster, progress, on)
    await _on_each(machines, "shut down", lambda machine: machine.shut_down(), progress)


async def power_off(machines: Sequence[Machine], progress: Progress) -> None:
    """Cut the power of machines."""
    await _on_each(machines, "power off", lambda machine: machine.power_off(), progress)


async def _on_each(
    machines: Sequence[Machine], stage: str, act: Callable[[Machine], Awaitable[object]], progress: Progress
) -> None:
    async def step(machine: Machine) -> None:
        with progress.step(stage, machine.name):
            await act(machine)

    await together(*map(step, machines))
