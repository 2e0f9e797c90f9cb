"""From the watchdogs of servers to the reset factor of each cluster, and what the plan says about them. Pure."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from tuchanka.base.errors import DeploymentError, Problem
from tuchanka.cluster.contract.blueprint import blueprint_of, watchdog_s
from tuchanka.cluster.deployment.watchdogs import (
    LOAD_DRIVER,
    PROBE_S,
    Basis,
    Device,
    Measurement,
    factors_of,
    rate_device,
    with_factors,
)
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.membership import find_member_changes
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.topology.differ import differences
from tuchanka.topology.machines import UNMEASURED_FACTOR
from tuchanka.topology.traits import NAMES
from tuchanka.topology.types import Cluster, Topology

OWN_HOLDERS = frozenset({"sbd", *NAMES})
"""The processes of the stacks that open a watchdog: sbd, or a daemon with its stack's name."""
MEASURE = "run 'tuchanka watchdog --measure NODE', which resets a standby's node; then run apply again"
MEASURE_BARE = "run 'tuchanka apply --measure-watchdogs', which resets each new server once"


@dataclass(frozen=True, slots=True)
class NodeWatchdog:
    """A node's watchdog, and the factor that it counts with. Without a ``device``, ``basis`` is ``None``."""

    node: str
    cluster: str
    device: Device | None
    measurement: Measurement | None
    factor: float
    basis: Basis | None

    @property
    def needs_measuring(self) -> bool:
        """Whether the watchdog's reset time should be measured: it never was, or the result is outdated or failed."""
        return self.basis in {"unmeasured", "outdated", "failed"}


def uses_watchdogs(cluster: Cluster) -> bool:
    """Say whether the cluster's stack opens the watchdog of a node that has one."""
    return cluster.patroni.watchdog != "off" if cluster.traits.sets_watchdog else cluster.fencing.watchdog


def requires_watchdogs(cluster: Cluster) -> bool:
    """Say whether the cluster can't work without a watchdog on each node."""
    return cluster.patroni.watchdog == "required" if cluster.traits.sets_watchdog else cluster.fencing.watchdog


def choose_probe_timeout_s(topology: Topology, cluster: Cluster) -> int:
    """Return the timeout with which the cluster's watchdogs are measured."""
    return PROBE_S if cluster.traits.sets_watchdog else min(PROBE_S, watchdog_s(topology))


def rate_nodes(
    topology: Topology, devices: Mapping[str, Device | None], measurements: Mapping[str, Measurement]
) -> tuple[NodeWatchdog, ...]:
    """Return each node's watchdog with its reset factor: how many times its timeout a reset may take."""
    rated = []
    for node, device in devices.items():
        cluster, measurement = topology.cluster_of(node), measurements.get(node)
        if device is None:
            factor = UNMEASURED_FACTOR if requires_watchdogs(cluster) else 1.0
            rated.append(NodeWatchdog(node, cluster.name, None, measurement, factor, None))
        else:
            rating = rate_device(device, measurement, choose_probe_timeout_s(topology, cluster))
            rated.append(NodeWatchdog(node, cluster.name, device, measurement, *rating))
    return tuple(rated)


def find_needed_factors(
    topology: Topology, watchdogs: Sequence[NodeWatchdog], applied: Mapping[str, float]
) -> dict[str, float]:
    """Return cluster → largest ratio of reset time to watchdog timeout; unreachable nodes count as ``applied``."""
    known = {watchdog.node: watchdog.factor for watchdog in watchdogs}
    needed = {cluster.name: 1.0 for cluster in topology.clusters}
    for cluster in filter(uses_watchdogs, topology.clusters):
        assumed = applied.get(cluster.name, UNMEASURED_FACTOR)
        needed[cluster.name] = max(known.get(node.name, assumed) for node in cluster.nodes)
    return needed


def choose_next_factors(
    topology: Topology,
    needed: Mapping[str, float],
    earlier: Sequence[Topology],
    running: Collection[str],
    *,
    postpone: bool = False,
) -> dict[str, float]:
    """Return cluster → the watchdog reset factor (reset time / timeout) for which ``apply`` sets the timeouts.

    That is the ``needed`` factor, but a ``running`` cluster keeps its factor with ``postpone``, and while a change is
    unfinished. Timeouts don't shrink while members come or go. ``earlier`` are the applied topology, and those of
    unfinished changes, the latest first.
    """
    applied, *unfinished = earlier
    same = (other for other in (*unfinished, applied) if not differences(other, topology))
    held = factors_of(applied) | factors_of(next(same, unfinished[0] if unfinished else applied))
    factors = dict(needed)
    for cluster in (cluster for cluster in topology.clusters if cluster.name in running):
        before = held.get(cluster.name, needed[cluster.name])
        if unfinished or postpone:
            factors[cluster.name] = before
        elif find_member_changes(cluster, earlier):
            factors[cluster.name] = max(before, needed[cluster.name])
    return factors


def find_refusal(plan: Plan, earlier: Sequence[Topology], desired: Topology, *, take_over: bool) -> Problem | None:
    """Return why ``apply`` would refuse a plan with manual changes; ``None`` if it has none, or is accepted."""
    if not any(difference.by_hand for difference in plan.differences):
        return None
    try:
        decide_steps(plan, earlier[0], desired, earlier[1:], take_over=take_over, prune=True)
    except DeploymentError as error:
        return Problem(error.where, error.what, error.hint)
    return None


def predict_failover_s(topology: Topology, cluster: str, factor: float) -> float:
    """Predict the seconds of a failover without a fencing device, if a reset takes ``factor`` watchdog timeouts."""
    adapted = with_factors(topology, {cluster: factor})
    blueprint = blueprint_of(adapted.cluster(cluster).stack)
    (sheet,) = blueprint.make_timing_sheets(
        adapted, [adapted.cluster(cluster)], {"unlink": "failover without device"}
    )
    return sheet.predicted["unlink"].seconds


def is_too_short(topology: Topology, cluster: str, applied: float, needed: float) -> bool:
    """Say whether the timeouts for the ``applied`` watchdog reset factor are shorter than for the ``needed`` one."""
    predict = partial(predict_failover_s, topology, cluster)
    return applied < needed and predict(applied) < predict(needed)


def find_holders(node: str, device: Device) -> Iterator[Problem]:
    """Yield a problem if a program other than the stack holds /dev/watchdog, or will take it at the next boot."""
    others = [name for name in device.holders if name not in OWN_HOLDERS]
    if device.runtime_setting or "systemd" in others:
        what = f"systemd takes /dev/watchdog (RuntimeWatchdogSec={device.runtime_setting or 'on'})"
        hint = (
            "set RuntimeWatchdogSec=off in /etc/systemd/system.conf and its drop-ins; run 'systemctl daemon-reexec'"
        )
        yield Problem(node, f"{what}, so the cluster can't use it", hint)
    elif others:
        yield Problem(node, f"{others[0]} holds /dev/watchdog, so the cluster can't use it", "stop and disable it")


def find_conflicts(topology: Topology, watchdog: NodeWatchdog, *, is_bare: bool) -> Iterator[Problem]:
    """Yield what keeps a node's watchdog from protecting its cluster."""
    device, node = watchdog.device, watchdog.node
    if device is None:
        if not is_bare and requires_watchdogs(topology.cluster(watchdog.cluster)):
            yield Problem(node, "has no /dev/watchdog", LOAD_DRIVER)
        return
    yield from find_holders(node, device)
    if not topology.cluster(watchdog.cluster).traits.sets_watchdog and device.shortest_s > watchdog_s(topology):
        what = f"its watchdog ({device.identity}) takes no timeout below {device.shortest_s} s"
        yield Problem(node, what, "choose a slower profile, or load another driver")
    if watchdog.basis == "failed":
        again = "apply --measure-watchdogs" if is_bare else f"watchdog --measure {node}"
        hint = f"enable it in the firmware, or load another driver; then run 'tuchanka {again}'"
        yield Problem(node, f"its watchdog ({device.identity}) did not reset the node during the measurement", hint)


def explain_factors(
    topology: Topology,
    watchdogs: Sequence[NodeWatchdog],
    applied: Mapping[str, float],
    needed: Mapping[str, float],
    *,
    bare: Collection[str] = (),
    postponed: bool = False,
) -> Iterator[Problem]:
    """Warn where a cluster's timeouts don't fit its watchdogs, or where unmeasured watchdogs slow its failover.

    ``applied`` and ``needed`` map a cluster to its reset time per watchdog timeout: as configured, and as its devices
    need. ``bare`` are the uninstalled nodes. ``postponed``: the timeouts change only after the other changes.
    """
    for name in (cluster.name for cluster in topology.clusters if uses_watchdogs(cluster)):
        factor = needed[name]
        current = applied.get(name, factor)
        exact_s, current_s, needed_s = (predict_failover_s(topology, name, value) for value in (1.0, current, factor))
        if current_s != needed_s:
            what = f"its timeouts allow for a reset after {current:g} x the watchdog's timeout, not {factor:g} x"
            risk, verb = (", so two primaries are possible", "lengthens") if factor > current else ("", "shortens")
            when = " after its other changes" if postponed else ""
            cost = f"a failover then takes {needed_s:.0f} s instead of {current_s:.0f} s"
            yield Problem(name, what + risk, f"apply {verb} them{when}; {cost}", "warning")
        assumed = [
            rated for rated in watchdogs if rated.cluster == name and rated.basis in {"unmeasured", "outdated"}
        ]
        if assumed and exact_s < needed_s:
            which = ", ".join(f"{rated.node} ({rated.device.identity})" for rated in assumed if rated.device)
            added_s = needed_s - exact_s
            what = f"the watchdog is not measured on {which}, which adds up to {added_s:.0f} s to a failover"
            hint = MEASURE_BARE if all(rated.node in bare for rated in assumed) else MEASURE
            yield Problem(name, what, hint, "warning")
