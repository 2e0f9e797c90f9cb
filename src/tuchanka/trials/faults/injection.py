"""Injects faults, and takes them back: one, or whatever any may have left, also after a kill in the middle of one.

What was injected and not taken back is noted in the lab's folder: only then a lab has to be healed before it is used.
"""

from collections.abc import Collection, Iterable

from tuchanka.base.errors import MachineError
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.flushing import flush_changes
from tuchanka.machines.base import make_ready
from tuchanka.machines.providers.machine import track_machines
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults import drills
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.fault import Fault, Heal, HealRank, Spot, Target
from tuchanka.trials.faults.marks import has_any_mark, mark, unmark, unmark_all

INJECTED = "injected"
# A watchdog may reset a machine at any moment of a fault, so also in the middle of a healing; and then another's.
TRIES = 3


async def inject(fault: Fault, target: Spot) -> float:
    """Let the fault happen; return when it took effect, in seconds of CLOCK_MONOTONIC."""
    if not isinstance(target, Target):
        return await drills.DRILLS[fault.name](target)
    mark(target.deployment, INJECTED, _name(fault, target))
    return await fault.apply(target)


async def take_back(fault: Fault, target: Spot) -> None:
    """Heal the fault, and nothing else."""
    if not isinstance(target, Target):
        await drills.undo(target)
        return
    await _heal_durably([fault.heal], target)
    unmark(target.deployment, INJECTED, _name(fault, target))


def _name(fault: Fault, target: Target) -> str:
    return f"{fault.name}.{target.name}"


def anything_injected(lab: Lab) -> bool:
    """Say whether any machine may have a fault that wasn't taken back."""
    return has_any_mark(lab, INJECTED)


async def heal_injected(lab: Lab, clusters: tuple[Cluster, ...]) -> None:
    """Take back what is left of faults on the machines of these clusters; none is switched on for that."""
    if anything_injected(lab):
        await heal_all(lab, [machine.name for machine in lab.machines_of(clusters)], power=False)


async def heal_lab(lab: Lab, needed: Collection[str]) -> None:
    """Take back what killed commands, or people, have left of faults anywhere; the needed machines are on then.

    The others stay off where they are, and may still have something on their disks.
    """
    if anything_injected(lab):
        await heal_all(lab, power=False)
        await heal_all(lab, needed)
        await forget_injected(lab)
    else:
        await together(*(make_ready(lab.machine(name)) for name in needed))


async def forget_injected(lab: Lab) -> None:
    """Note that all faults are healed, unless a machine is off, which may still have something on its disk."""
    made = [lab.machine(machine.name) for machine in lab.topology.machines if lab.made(machine.name)]
    if all([await machine.power_state() == "on" for machine in made]):
        unmark_all(lab, INJECTED)


def verbs(faults: Iterable[Fault], *, power: bool = True) -> list[Heal]:
    """Return what heals all these faults, each once, in the order of their ranks. Pure.

    Without ``power`` nothing switches a machine on.
    """
    ranked = [(fault.heal_rank, fault.heal) for fault in faults if fault.heal_rank is not None]
    ordered = sorted(ranked, key=lambda one: one[0])
    return list(dict.fromkeys(heal for rank, heal in ordered if power or rank is not HealRank.POWER))


async def heal_all(lab: Lab, targets: Collection[str] | None = None, *, power: bool = True) -> None:
    """Take back every fault on the machines of these names, or on all that are made; safe to repeat.

    Without ``power`` the machines that are off stay off.
    """
    made = [machine.name for machine in lab.topology.machines if lab.made(machine.name)]
    names = made if targets is None else [name for name in made if name in targets]
    if targets is None:
        await lab.provider.network.unblock()
    await heal(Target(lab, "lab", tuple(lab.machine(name) for name in names)), power=power)


async def heal(target: Target, *, power: bool = True) -> None:
    """Take back every fault on the target."""
    await _heal_durably(verbs(CATALOGUE.values(), power=power), target)


async def _heal_durably(heals: Iterable[Heal], target: Target) -> None:
    """Heal, and flush the machines, so that the next power cut doesn't bring a fault back."""
    with track_machines() as used:
        for verb in heals:
            await heal_by(verb, target)
    # A watchdog may still reset a machine, so a failure is only logged.
    await flush_changes(target.deployment, used.values())


async def heal_by(verb: Heal, target: Target) -> None:
    """Take back what one verb heals; again, where a machine went while it did: each waits for one that boots.

    Raises:
        MachineError: it failed ``TRIES`` times.
    """
    for left in reversed(range(TRIES)):
        try:
            await verb(target)
        except MachineError:
            if not left:
                raise
        else:
            return
