"""Faults of fencing: what is to make sure that a lost node is off fails, or lies.

Each comes alone, and followed by the loss of the node that it should have ended.

Pacemaker's monitor operation sees neither ``bmc-forgot`` nor ``bmc-refuses``; ``fence --dry-run`` detects the former.
``bmc-wrong-node`` powers the first synchronous standby off, so both nodes with the latest commits may be off.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.machines.base import Bmc, BmcBehaviour, Cut, Link, Power, Traffic, WatchdogFailure, bmc_of
from tuchanka.postgres.config import standbys_in_order
from tuchanka.topology.prediction import Reaction
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.conditions import (
    fenced_by_bmcs,
    fenced_by_watchdogs,
    needs_standby,
    serves_without,
    several_sites,
    survives,
    survives_without_device,
)
from tuchanka.trials.faults.fault import Apply, Fault, GivesUp, Heal, HealRank, Target
from tuchanka.trials.faults.network import (
    between_nodes,
    block,
    both_ways,
    hit_nodes,
    one_side_serves,
    others,
    reconnect,
    unlink,
)
from tuchanka.trials.faults.power import power_off, power_on, restore_bmcs
from tuchanka.trials.faults.processes import PROGRAMS, send_signal, wake


async def set_behaviour(behaviour: BmcBehaviour, target: Target) -> float:
    """Set the behaviour of the BMC of every machine of the target; return the monotonic time of the first."""
    return min(await together(*(machine.set_bmc(behaviour) for machine in target.machines)))


async def disable_watchdogs(target: Target) -> float:
    """Make the target machines' watchdogs accept keepalives but never fire; return the monotonic time."""
    return min(await together(*(machine.disable_watchdog() for machine in target.machines)))


async def restore_watchdogs(target: Target) -> None:
    """Let the watchdogs of the target's machines fire again."""
    await together(*(machine.enable_watchdog() for machine in target.machines))


async def restore_all(target: Target) -> None:
    """Undo all fencing faults on the target: repair its BMCs and watchdogs, reconnect it, and power it on."""
    await restore_bmcs(target)
    await restore_watchdogs(target)
    await reconnect(target)
    await power_on(target)


def from_the_other_side(cluster: Cluster, name: str) -> tuple[Cut, ...]:
    """Return the cuts between a node's BMC and the nodes of other sites; in one site: all other nodes."""
    node = cluster.node(name)
    rest = [node for node in cluster.nodes if node.name != name]
    far = [peer.name for peer in rest if peer.site != node.site]
    return both_ways([bmc_of(name)], far or [node.name for node in rest])


def taken_for(target: Target, name: str) -> str:
    """Return the node that the miswired BMC of node ``name`` switches: the first other standby, or the primary."""
    cluster = target.cluster or target.deployment.topology.cluster_of(name)
    instance = target.instance or next(instance for instance in cluster.instances if len(instance.nodes) > 1)
    primary = target.primary or instance.home
    order = [*standbys_in_order(cluster, instance, primary), cluster.node(primary)]
    return next(node.name for node in order if node.name != name)


async def mix_bmcs_up(target: Target) -> float:
    """Make the BMC of each target machine report and switch another node's power; return the monotonic time."""
    mixed_up = (machine.set_bmc("wrong node", taken_for(target, machine.name)) for machine in target.machines)
    return min(await together(*mixed_up))


def rest_serves(target: Target) -> bool:
    """Say whether the instance should recover without the target nodes and those that their miswired BMCs switch."""
    return serves_without(
        target, {*target.machine_names, *(taken_for(target, name) for name in target.machine_names)}
    )


@dataclass(frozen=True, slots=True)
class Loss:
    """How the node is lost, in words and as a verb, with what it needs and what it gives up."""

    does: str
    apply: Apply
    needs: tuple[type, ...]
    gives_up: GivesUp


POWER = Loss("cuts the node's power", power_off, (Power,), "target")
LINK = Loss("disconnects the node's network link while the node keeps running", unlink, (Link, Power), "by vote")
NEIGHBOURS = Loss(
    "isolates the node from all other machines, while clients can still reach the node",
    partial(block, "cut-off", lambda target: both_ways(target.machine_names, others(target))),
    (Traffic, Power),
    "by vote",
)
"""The loss in which a primary that should be off does the most harm: clients still find it."""


async def cut_off_with_frozen_sbd(target: Target) -> float:
    """Freeze pacemaker-controld and sbd, which would reboot the node, then isolate it; return that monotonic time."""
    programs = {program.name: program for program in PROGRAMS}
    for name in ("pacemaker-controld", "sbd"):
        await send_signal("freeze", programs[name], target)
    return await NEIGHBOURS.apply(target)


async def reconnect_and_wake(target: Target) -> None:
    """Undo a network cut of the target's machines, and resume the frozen processes on any that was not reset."""
    await reconnect(target)
    await wake(target)


_make_fault = partial(Fault, family="fencing", stack="pacemaker", scope="node")


def device_fault(
    name: str,
    apply: Apply,
    *,
    does: str,
    alone: str,
    loss: Loss,
    expect: str,
    proves: str,
    returns: Callable[[Target], bool] = survives,
    predicts: Reaction | None = "failover",
    needs: type = Bmc,
    unfit: Callable[[Cluster], str] = fenced_by_bmcs,
    heal: Heal = restore_bmcs,
) -> tuple[Fault, Fault]:
    """Return two faults: the failure of a fencing mechanism (``apply``) alone, and followed by the node's ``loss``.

    ``does`` describes the failure to users, and ``alone`` what the first fault proves. ``expect``, ``proves``,
    ``returns`` and ``predicts`` are the second ``Fault``'s fields. ``needs`` is the capability that the machines must
    have, ``unfit`` says why a cluster can't be tested, and ``heal`` undoes the first fault.
    """

    async def apply_both(target: Target) -> float:
        await apply(target)
        return await loss.apply(target)

    return (
        _make_fault(
            name=name,
            needs=(needs,),
            does=does,
            expect="clients are not affected, because no node has to be fenced",
            proves=alone,
            apply=apply,
            heal=heal,
            heal_rank=HealRank.FENCING,
            unfit=unfit,
            predicts="unnoticed",
        ),
        _make_fault(
            name=f"{name}-then-primary",
            needs=tuple(dict.fromkeys((needs, *loss.needs))),
            does=f"{does}; then {loss.does}",
            expect=expect,
            proves=proves,
            apply=apply_both,
            heal=restore_all,
            heal_rank=None,
            returns=returns,
            unfit=unfit,
            role="primary",
            predicts=predicts,
            gives_up=loss.gives_up,
        ),
    )


FAULTS = (
    *device_fault(
        "bmc-forgot",
        partial(set_behaviour, "forgot"),
        does="makes a node's BMC always report 'off', as if the server had been moved to another slot",
        alone="A BMC's wrong power state does no harm until a node is fenced.",
        loss=NEIGHBOURS,
        expect="the node counts as fenced but keeps running: two primaries until its watchdog fires",
        proves="A BMC that wrongly reports a running node as off causes two primaries, and the trial detects them.",
    ),
    *device_fault(
        "bmc-lies",
        partial(set_behaviour, "lies"),
        does="makes a node's BMC ignore commands, but report 'off' after a power-off command",
        alone="A BMC that falsely confirms commands does no harm until a node is fenced.",
        loss=NEIGHBOURS,
        expect="a standby is promoted beside the old primary: two primaries until the old node's watchdog fires",
        proves=(
            "Fencing is only as reliable as the fencing device's confirmation, "
            "and the trial detects the resulting two primaries."
        ),
    ),
    *device_fault(
        "bmc-off",
        partial(set_behaviour, "off"),
        does="cuts the power of a node's BMC",
        alone="A dead fencing device does not affect clients until a node has to be fenced.",
        loss=POWER,
        expect="the other nodes wait for the watchdog's timeout, and promote a standby",
        proves="A failover with a dead fencing device takes no longer than a failover without a device.",
        returns=survives_without_device,
        predicts="failover without device",
    ),
    *device_fault(
        "bmc-refuses",
        partial(set_behaviour, "refuses"),
        does="makes a node's BMC report the true power state, but reject every command",
        alone="A fencing account that has lost its privileges does not affect clients.",
        # Of a node without power it would say, truly, that it is off: then there is nothing to refuse.
        loss=LINK,
        expect=(
            "the isolated node resets itself; the other nodes wait for the watchdog's timeout, and promote a standby"
        ),
        proves=(
            "A refused power-off does not count as fencing, "
            "and the failover takes no longer than without a fencing device."
        ),
        returns=survives_without_device,
        predicts="failover without device",
    ),
    *device_fault(
        "bmc-slow",
        partial(set_behaviour, "slow"),
        does="makes a node's BMC answer more slowly than any fencing timeout allows",
        alone="The cluster does not wait for a slow fencing device while no node has to be fenced.",
        loss=POWER,
        expect="the other nodes wait for the watchdog's timeout, and promote a standby",
        proves=(
            "The wait for the watchdog starts when the fencing device is called, and not after the device's timeout."
        ),
        returns=survives_without_device,
        predicts="failover without device",
    ),
    *device_fault(
        "bmc-unreachable",
        partial(
            block,
            "bmc-unreachable",
            lambda target: (c for pair in hit_nodes(target) for c in from_the_other_side(*pair)),
        ),
        does="cuts a node's BMC off from the nodes in other sites, or from all other nodes if there is one site",
        alone="A failure of the BMCs' network does not affect clients.",
        loss=POWER,
        expect="a node in the BMC's site fences the node; without such a node, the cluster waits for the watchdog",
        proves=(
            "A node that can reach the BMC does the fencing; "
            "otherwise the failover takes no longer than without a fencing device."
        ),
        returns=survives_without_device,
        predicts="failover without device",
        needs=Traffic,
        heal=reconnect,
    ),
    *device_fault(
        "bmc-wrong-node",
        mix_bmcs_up,
        does="connects a node's BMC to a standby instead, as if two addresses had been swapped",
        alone="Swapped BMC addresses cause no symptom until a node is fenced.",
        loss=POWER,
        expect="a healthy standby is powered off instead of the lost node; a pair has no node left until the healing",
        proves=(
            "A fencing device that controls the wrong node powers off a healthy node, and the trial names that node."
        ),
        returns=rest_serves,
        predicts=None,
        unfit=lambda cluster: fenced_by_bmcs(cluster) or needs_standby(cluster),
    ),
    Fault(
        name="fence-race",
        family="fencing",
        stack="pacemaker",
        scope="cluster",
        needs=(Traffic,),
        does="cuts the links between the sites' nodes; the BMCs, the witness and the clients stay reachable",
        expect="the side with quorum powers off the other side's nodes, and provides the service",
        proves="If two sites can fence each other, exactly one site survives.",
        apply=partial(
            block, "fence-race", lambda target: (cut for cluster in target.clusters for cut in between_nodes(cluster))
        ),
        heal=reconnect,
        heal_rank=HealRank.NETWORK,
        returns=one_side_serves,
        unfit=lambda cluster: fenced_by_bmcs(cluster) or several_sites(cluster),
        gives_up="by vote",
        exempt=("daemons", "bystanders"),
    ),
    *device_fault(
        "watchdog-dead",
        disable_watchdogs,
        does="makes a node's watchdog accept keepalives, but never fire",
        alone="A dead watchdog causes no symptom until its node has to be reset.",
        loss=NEIGHBOURS,
        expect="a fencing device powers the node off; without a device, the node counts as fenced but keeps running",
        proves=(
            "With a dead watchdog, only a fencing device prevents two primaries, "
            "and the trial detects them otherwise."
        ),
        needs=WatchdogFailure,
        unfit=fenced_by_watchdogs,
        heal=restore_watchdogs,
    ),
    _make_fault(
        name="sbd-hangs-then-primary",
        needs=(Runner, *NEIGHBOURS.needs),
        does=f"sends SIGSTOP to Pacemaker's controller and to sbd; then {NEIGHBOURS.does}",
        expect="the primary accepts writes until its watchdog resets the node; a standby is promoted afterwards",
        proves="No standby is promoted before the old primary's watchdog has fired, even if the watchdog fires late.",
        apply=cut_off_with_frozen_sbd,
        heal=reconnect_and_wake,
        heal_rank=None,
        returns=survives,
        unfit=fenced_by_watchdogs,
        role="primary",
        predicts="failover",
        gives_up=NEIGHBOURS.gives_up,
    ),
)
