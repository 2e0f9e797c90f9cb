"""Faults of power: machines, sites and clusters that lose it.

``blackout`` spares the witness, which other clusters may use, and ``full-blackout`` only the service machines.
"""

import asyncio
import time
from dataclasses import replace
from functools import partial

from tuchanka.base.waiting import together
from tuchanka.machines.base import Machine, Power, make_ready
from tuchanka.trials.faults.conditions import needs_witness, survives, survives_without_device
from tuchanka.trials.faults.fault import Fault, HealRank, Target, waits_for_healing

# In a blackout: how long the primary outlives its standbys, and how long a machine waits for the one before it.
STALE_S = 1.0
STAGGER_S = 2.0


async def power_off(target: Target) -> float:
    """Cut the power of every machine of the target; returns when the first one's went."""
    return min(await together(*(machine.power_off() for machine in target.machines)))


async def power_on(target: Target) -> None:
    """Switch every machine of the target on, and wait until all take commands."""
    await together(*map(make_ready, target.machines))


async def reset(target: Target) -> float:
    """Press the reset button of every machine of the target; one that is off is switched on."""
    went: list[float] = []

    async def press(machine: Machine) -> None:
        if await machine.power_state() == "on":
            went.append(await machine.reset())
        else:
            await machine.power_on()

    await together(*(press(machine) for machine in target.machines))
    return min(went, default=time.monotonic())


async def lose_bmcs(target: Target) -> None:
    """Take the power of the BMCs of the target's machines, too, where the topology gives them one."""
    have = target.deployment.topology.bmcs
    await together(*(machine.set_bmc("off") for machine in target.machines if machine.name in have))


async def restore_bmcs(target: Target) -> None:
    """Let the BMCs of the target's machines work again; safe where there is none."""
    for machine in target.machines:
        if await machine.bmc() not in {None, "works"}:
            await machine.set_bmc("works")


async def site_power_off(target: Target) -> float:
    """Cut the power of the machines and of their BMCs, of these first: none answers for a machine that is off."""
    await lose_bmcs(target)
    return await power_off(target)


async def site_power_on(target: Target) -> None:
    """Give the power back, to the BMCs first."""
    await restore_bmcs(target)
    await power_on(target)


async def black_out(target: Target) -> float:
    """Cut the power of the BMCs and the standbys, and of the primary a moment later: a standby's data is stale."""
    await lose_bmcs(target)
    standbys = [machine for machine in target.machines if machine.name != target.primary]
    others = [machine for machine in target.machines if machine.name == target.primary]
    went = min([await machine.power_off() for machine in standbys], default=time.monotonic())
    if others:
        await asyncio.sleep(STALE_S)
        await others[0].power_off()
    return went


async def power_on_staggered(target: Target) -> None:
    """Switch the machines on one after another, the primary of before last: stale data comes first."""
    await restore_bmcs(target)
    off = [machine for machine in target.machines if await machine.power_state() == "off"]
    for number, machine in enumerate(sorted(off, key=lambda one: one.name == target.primary)):
        await asyncio.sleep(STAGGER_S if number else 0)
        await make_ready(machine)


def add_witness(target: Target) -> Target:
    """Return the target with the witness among its machines."""
    lab, witness = target.deployment, target.deployment.topology.witness
    if witness is None or not lab.made(witness.name):
        return target
    return replace(target, machines=(*target.machines, lab.machine(witness.name)))


async def reboot_in_turn(target: Target) -> float:
    """Reboot the standbys one after another, and the primary as soon as the last of them takes commands."""
    began = time.monotonic()
    for machine in sorted(target.machines, key=lambda one: one.name == target.primary):
        began = time.monotonic()
        await machine.shut_down()
        await make_ready(machine)
    return began


def starts_itself(target: Target) -> bool:
    """Say whether the cluster starts by itself."""
    return target.cluster is not None and (target.cluster.starts_itself)


_make_fault = partial(Fault, family="power", needs=(Power,))
FAULTS = (
    _make_fault(
        name="blackout",
        scope="cluster",
        does=f"cuts the power of all nodes and BMCs, the primary's {STALE_S:g} s later; the nodes boot one at a time",
        expect="the service is down until the cluster is started; the most advanced server then becomes the primary",
        proves="After a blackout, an outdated node never becomes the primary, whichever node boots first.",
        apply=black_out,
        heal=power_on_staggered,
        heal_rank=None,
        returns=waits_for_healing,
    ),
    _make_fault(
        name="full-blackout",
        scope="cluster",
        does="cuts the power of all nodes, their BMCs and the witness at once; all machines boot together",
        expect="the service is down until the cluster is started, which the nodes do with automatic rejoin",
        proves="The cluster starts with every guaranteed commit, although the witness has restarted too.",
        apply=lambda target: site_power_off(add_witness(target)),
        heal=lambda target: site_power_on(add_witness(target)),
        heal_rank=None,
        returns=waits_for_healing,
        unfit=needs_witness,
        stops_witness=True,
    ),
    _make_fault(
        name="power-off",
        scope="node",
        does="takes a node's network link down and kills the machine, so that no connection is closed cleanly",
        expect="the cluster detects the loss, waits for the watchdog's timeout, and promotes a standby",
        proves="The trial measures the write outage and the lost commits of a power loss.",
        apply=power_off,
        heal=power_on,
        heal_rank=HealRank.POWER,
        returns=survives,
        predicts="failover",
    ),
    _make_fault(
        name="reboots-in-turn",
        scope="cluster",
        does="reboots the standbys, and reboots the primary as soon as the standbys' machines respond",
        expect="with start_on_boot, the cluster starts once all nodes are back; otherwise it must be started by hand",
        proves=(
            "A rebooted node is not promoted before it has been restored, "
            "and the trial measures the resulting outage."
        ),
        apply=reboot_in_turn,
        heal=power_on,
        heal_rank=None,
        returns=starts_itself,
    ),
    _make_fault(
        name="reset",
        scope="node",
        does="cuts a node's power, and powers the node on again immediately",
        expect="a standby is promoted as after a power loss; the rebooted node rejoins or waits for a restore",
        proves="A node that reboots during the failover does not disturb the failover.",
        apply=reset,
        heal=power_on,
        heal_rank=HealRank.POWER,
        returns=survives,
        predicts="failover",
    ),
    _make_fault(
        name="site-power-off",
        scope="site",
        does="cuts the power of a site's machines and their BMCs",
        expect="the other nodes wait for the watchdogs' timeout, and promote a standby",
        proves=(
            "If the fencing devices fail together with their nodes, "
            "the failover takes no longer than without devices."
        ),
        apply=site_power_off,
        heal=site_power_on,
        heal_rank=None,
        returns=survives_without_device,
        predicts="failover without device",
    ),
)
