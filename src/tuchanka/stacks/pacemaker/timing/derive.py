"""The timeouts of a cluster, from the topology's profile and overrides.

With a witness, ``steady`` has its short token only if all instances are pairs. Other clusters depend on the witness's
vote while half of their nodes are down, and tolerate a pause of 4 s only with a token of 3000 ms, a consensus of
3600, a ``sync_timeout`` of 4000 and a wait of 10000 for the watchdog. With the commit fence and automatic rejoin,
``dc_deadtime_s`` is 1 instead of 10, because the nodes have found each other before they start Pacemaker.
"""

import difflib
import math
from dataclasses import fields, replace
from typing import Any

from tuchanka.base.errors import TopologyError
from tuchanka.stacks.pacemaker.adopt.cib import seconds
from tuchanka.stacks.pacemaker.timing.one_way import compute_least_sync_timeout_ms
from tuchanka.stacks.pacemaker.timing.qdevice import longest_heartbeat_ms
from tuchanka.stacks.pacemaker.timing.rules import least_fencing_ms, rules
from tuchanka.stacks.pacemaker.timing.timeouts import PROFILES, STEADY, STEADY_WITH_WITNESS, Timing
from tuchanka.topology.failover import IPMI_AGENTS, Fencing, FencingDevice
from tuchanka.topology.types import Cluster, Topology

KEYS: tuple[str, ...] = tuple(field.name for field in fields(Timing) if field.name.endswith(("_ms", "_s")))
"""The keys of ``[timing]``, in the order of ``Timing``."""

LONGEST_S = 3600
"""No timeout is longer than this: a longer one most likely mixes up milliseconds and seconds."""


def timing_of(topology: Topology, cluster: Cluster) -> Timing:
    """Return a cluster's timeouts, for watchdogs that reset only after ``reset_factor`` times their timeout.

    ``stonith_watchdog_timeout_ms`` grows by the time that the watchdogs are late, so the safety margin stays. A value
    in the topology that suffices for exact watchdogs is raised on servers, as far as the rules ask; a lab keeps it,
    so that a trial can show the consequence.
    Raises TopologyError like ``derive``.
    """
    exact = timing_with_exact_watchdogs(topology, cluster)
    if cluster.reset_factor == 1 or not cluster.fencing.watchdog:
        return exact
    late, fencing_ms = replace(exact, reset_factor=cluster.reset_factor), exact.stonith_watchdog_timeout_ms
    if "stonith_watchdog_timeout_ms" not in topology.overrides:
        fencing_ms += late.reset_ms - exact.reset_ms
    elif topology.environment.has_hardware and fencing_ms >= least_fencing_ms(exact):
        fencing_ms = max(fencing_ms, least_fencing_ms(late))
    return replace(late, stonith_watchdog_timeout_ms=fencing_ms)


def timing_with_exact_watchdogs(topology: Topology, cluster: Cluster) -> Timing:
    """Return the timeouts that the cluster would have if its watchdogs reset exactly at their timeout.

    A pair's ``qdevice_sync_timeout_ms`` grows as far as a one-way cut requires, also in an existing deployment, and
    ``stonith_watchdog_timeout_ms`` grows with it. Both stay if that would change a value in ``[timing]``, or violate
    another rule; the lint then warns.
    Raises TopologyError like ``derive``.
    """
    timing, overrides = _fit_profile_to_cluster(topology, cluster), topology.overrides
    missing_ms = compute_least_sync_timeout_ms(timing) - timing.qdevice_sync_timeout_ms
    if not timing.has_pairs or missing_ms <= 0 or "qdevice_sync_timeout_ms" in overrides:
        return timing
    longer = replace(timing, qdevice_sync_timeout_ms=timing.qdevice_sync_timeout_ms + missing_ms)
    if "stonith_watchdog_timeout_ms" not in overrides:
        longer = replace(longer, stonith_watchdog_timeout_ms=timing.stonith_watchdog_timeout_ms + missing_ms)
    longer = _derive_vote_timeout(topology, longer)
    return longer if _find_violations(longer) <= _find_violations(timing) else timing


def _find_violations(timing: Timing) -> set[str]:
    return {rule.name for rule in rules(timing) if not rule.holds}


def _fit_profile_to_cluster(topology: Topology, cluster: Cluster) -> Timing:
    """Return the timing profile's timeouts with the user's overrides, adapted to the cluster's witness and fencing.

    Unless the topology sets ``stonith_watchdog_timeout_ms``, it is shorter by the profile's
    ``qdevice_sync_timeout_ms`` without a quorum device, as far as the other rules allow. With plain PAF and
    Pacemaker, a node with a frozen Corosync lives longer, so it is as long as the profile's other timeouts require.
    Raises TopologyError like ``derive``.
    """
    pairs = [instance.is_pair for instance in cluster.instances]
    needs_witness = cluster.witness and not all(pairs)

    def here(timing: Timing) -> Timing:
        levels = Fencing(cluster.fencing.levels, commit_fence=cluster.fencing.commit_fence)
        archive = topology.archive is not None and any(entry.archive for entry in cluster.instances)
        timing = replace(timing, has_pairs=any(pairs), only_pairs=all(pairs))
        return replace(
            timing, quorum_device=cluster.witness, fencing=levels, helpers=topology.helpers, archive=archive
        )

    timing = here(derive(topology, needs_witness=needs_witness, only_pairs=all(pairs)))
    starts_together = cluster.heals_itself and cluster.fencing.commit_fence
    if starts_together and timing.profile == STEADY.profile and "dc_deadtime_s" not in topology.overrides:
        # The nodes have just met, and clients wait out all of dc-deadtime.
        timing = replace(timing, dc_deadtime_s=timing.least_dc_deadtime_s)
    if topology.environment.has_hardware:
        waits = max(map(_waits_s, cluster.fencing.devices), default=0.0)
        waits += cluster.found.fencing_wait_s if cluster.found else 0
        synchronous = topology.adopted and any(
            adopted.synchronous and not (adopted.found and adopted.found.replication == "switched")
            for adopted in cluster.instances
        )
        timing = replace(timing, device_waits=waits, synchronous=synchronous, waits_for_tcp=synchronous)
        timing = replace(timing, stock_qdevice=topology.adopted, stock_fence_agents=topology.adopted)
    if "stonith_watchdog_timeout_ms" in topology.overrides:
        return timing
    if topology.adopted and not cluster.fencing.watchdog:
        return replace(timing, stonith_watchdog_timeout_ms=0)
    profile = here(replace(PROFILES[topology.profile], **_as_made(topology, needs_witness=needs_witness)))
    fencing = profile.stonith_watchdog_timeout_ms
    if not cluster.witness:
        shorter = fencing - profile.qdevice_sync_timeout_ms + timing.decision_ms
        fencing = max(shorter, min(least_fencing_ms(timing), fencing))
    return replace(timing, stonith_watchdog_timeout_ms=max(fencing, least_fencing_ms(profile)))


def _waits_s(device: FencingDevice) -> float:
    """Return the mean seconds that a fencing device waits in a reboot: before it, and after each of off and on.

    Sources: fence_ipmilan(8); Pacemaker Explained, "Special Instance Attributes for Fencing Resources".
    """
    parameters = device.parameters
    least, most = (
        seconds(parameters.get(name, "").rpartition(":")[2]) for name in ("pcmk_delay_base", "pcmk_delay_max")
    )
    power = seconds(parameters.get("power_wait", "2" if device.agent in IPMI_AGENTS else "0"))
    return (least + max(least, most)) / 2 + seconds(parameters.get("delay")) + 2 * power


def unfenced(cluster: Cluster) -> list[str]:
    """Return the nodes that can't be fenced: devices are the only fencing level, and the node has none."""
    fencing = cluster.fencing
    return [node.name for node in cluster.nodes if fencing.levels == ("device",) and not fencing.device_of(node.name)]


def without_failover(cluster: Cluster) -> dict[str, str]:
    """Return node → why no node takes over after its loss."""
    lost = dict.fromkeys(unfenced(cluster), "it has no fencing device, so the other nodes wait")
    if len(cluster.nodes) == 2 and not cluster.witness:
        if cluster.found and cluster.found.tie_breaker:
            lost[cluster.found.tie_breaker] = "auto_tie_breaker leaves the other node without quorum"
        elif cluster.fencing.watchdog:
            lost |= {node.name: "sbd resets the other node, too" for node in cluster.nodes}
    return lost


def derive(topology: Topology, *, needs_witness: bool = False, only_pairs: bool = False) -> Timing:
    """Return the timing profile's timeouts with the topology's overrides, for a cluster with a quorum device.

    ``needs_witness``: without the witness's vote, half of the nodes would lose their quorum. ``only_pairs``: each
    instance has two synchronous copies, of which one may go on alone. Raises TopologyError for an unknown profile, an
    unknown key, or a value that isn't a whole number from 1 to an hour.
    """
    base = PROFILES.get(topology.profile)
    if base is None:
        what = f"there is no timing profile called {topology.profile!r}"
        hint = f"choose from: {', '.join(PROFILES)}"
        raise TopologyError(what, where=f"{topology.source}: profile", hint=hint, code="unknown-profile")
    overrides: dict[str, Any] = {
        key: _value(topology.source, key, value) for key, value in topology.overrides.items()
    }
    values = _as_made(topology, needs_witness=needs_witness) | overrides
    return _derive_vote_timeout(topology, replace(base, helpers=topology.helpers, only_pairs=only_pairs, **values))


def _derive_vote_timeout(topology: Topology, timing: Timing) -> Timing:
    """Return the timing with ``qdevice_timeout_ms`` derived anew, even if deployed, unless the user has set it."""
    if "qdevice_timeout_ms" in topology.overrides:
        return timing
    return replace(timing, qdevice_timeout_ms=2 * longest_heartbeat_ms(replace(timing, qdevice_timeout_ms=0)))


def _as_made(topology: Topology, *, needs_witness: bool) -> dict[str, Any]:
    """Return key → timeout to use instead of the timing profile's defaults: those at deployment, or longer ones.

    The profile ``steady`` gets its longer timeouts if quorum depends on the witness (``needs_witness``), or if the
    user overrides one of its short timeouts, which only hold together.
    """
    deployed = {key: value for key, value in topology.profile_was.items() if key in KEYS}
    is_short = topology.profile == STEADY.profile and deployed.get("token_ms", STEADY.token_ms) == STEADY.token_ms
    if is_short and (
        needs_witness or topology.overrides.keys() & {*STEADY_WITH_WITNESS, "qdevice_timeout_ms", "watchdog_s"}
    ):
        return {**deployed, **STEADY_WITH_WITNESS}
    return deployed


def _value(source: str, key: str, value: object) -> int:
    # ``object`` on purpose: a Topology built by hand may carry anything.
    if key not in KEYS:
        near = difflib.get_close_matches(key, KEYS, n=1)
        shown = key if key.isascii() and key.isidentifier() else repr(key[:60])
        what = "there is no such timeout"
        hint = f"did you mean {near[0]}?" if near else f"choose from: {', '.join(KEYS)}"
        raise TopologyError(what, where=f"{source}: timing.{shown}", hint=hint, code="unknown-timeout")
    longest = LONGEST_S * 1000 if key.endswith("_ms") else LONGEST_S
    unit = "milliseconds" if key.endswith("_ms") else "seconds"
    whole = isinstance(value, int) or (isinstance(value, float) and math.isfinite(value) and value.is_integer())
    if isinstance(value, bool) or not isinstance(value, int | float) or not whole or not 1 <= value <= longest:
        what = f"must be a whole number of {unit}"
        hint = f"set a value from 1 to {longest}"
        raise TopologyError(what, where=f"{source}: timing.{key}", hint=hint, code="invalid-timeout")
    return int(value)
