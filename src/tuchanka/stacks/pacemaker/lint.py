"""What can be said against clusters of Pacemaker's before they are built: votes, replication, timeouts. Pure."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from tuchanka.base.errors import Problem
from tuchanka.stacks.pacemaker.render.helpers import needs_failover_quorum
from tuchanka.stacks.pacemaker.timing.derive import timing_of, timing_with_exact_watchdogs, unfenced
from tuchanka.stacks.pacemaker.timing.predict import predict_lost_standby_s, predict_power_off
from tuchanka.stacks.pacemaker.timing.rules import LEVELS, PAIR_RULES, least_fencing_ms, rules
from tuchanka.topology.instance import Instance
from tuchanka.topology.machines import UNMEASURED_FACTOR
from tuchanka.topology.remarks import advise_synchronous, counted, describe_fallback, instance_key, warn_of_neighbours
from tuchanka.topology.types import Cluster, Topology

SLOW = frozenset({"stop_timeout_s", "wal_sender_timeout_ms", "wal_retrieve_retry_interval_ms", "dc_deadtime_s"})
"""The keys of rules that only cost time: a lab must keep them for its predictions."""


def lint_votes(topology: Topology, clusters: Sequence[Cluster]) -> Iterator[Problem]:
    """Yield quorum problems: missing fencing, a tie without a witness, or a site whose loss ends the quorum."""
    for cluster in clusters:
        key = f"clusters.{cluster.name}.witness"
        count = len(cluster.nodes)
        if cluster.witness and topology.witness is None:
            yield Problem(key, "requires a quorum device, but there is no [witness]", "add [witness]")
        yield from _fencing(cluster) if topology.environment.has_hardware else ()
        if cluster.found and cluster.found.tie_breaker and not cluster.witness and count % 2 == 0:
            yield _tie_breaker(cluster, cluster.found.tie_breaker)
        elif not cluster.witness and count == 2 and not cluster.fencing.levels:
            yield Problem(
                key,
                "two nodes without a witness: nothing breaks the tie in a network partition",
                "add a witness",
                "warning",
            )
        elif not cluster.witness and count == 2 and cluster.fencing.device:
            what = (
                "two nodes without a witness: in a network partition, the node that fences first survives, even "
                "if it is behind"
            )
            yield Problem(key, what, "set witness = true", "warning")
        elif not cluster.witness and count == 2:
            # Source: sbd, sbd-cluster.c (CHECK_TWO_NODE): it distrusts the quorum of one of two.
            what = "2 nodes without a quorum device: losing either node resets the other too"
            yield Problem(key, what, 'set witness = true, or use fencing devices: fencing.levels = ["device"]')
        elif not cluster.witness and count % 2 == 0:
            what = (
                f"{count} nodes without a quorum device: after an even split neither half has quorum, so both "
                "halves stop"
            )
            yield Problem(key, what, "set witness = true, or add a node in another site")
        if cluster.witness and (count + cluster.witness_votes) % 2 == 0:
            what = f"{count} nodes and a quorum device have an even number of votes"
            yield Problem(key, what, "set witness = false, or add a node", "warning")
        if cluster.witness or count % 2:
            yield from _sites_of(topology, cluster)


def _fencing(cluster: Cluster) -> Iterator[Problem]:
    """Yield a problem if fencing is off, and for each node that no device can fence; only servers have that."""
    key = f"clusters.{cluster.name}.fencing"
    if not cluster.fencing.levels:
        what = "no fencing: a node that hangs or is cut off may remain primary alongside the new primary"
        yield Problem(f"{key}.levels", what, "give each node a fencing device or sbd, with stonith-enabled=true")
    for node in unfenced(cluster):
        what = f"no device can fence {node}: if that node is lost, no standby is promoted"
        yield Problem(f"{key}.devices", what, "add a fencing device for the node")


def _tie_breaker(cluster: Cluster, node: str) -> Problem:
    key, pair = f"clusters.{cluster.name}.found.tie_breaker", len(cluster.nodes) == 2
    lost, ends = node if pair else f"the half with {node}", "resets" if cluster.fencing.watchdog else "stops"
    what = f"auto_tie_breaker: losing {lost} also {ends} the other"
    return Problem(key, what, "use a quorum device instead", "error" if pair else "warning")


def _sites_of(topology: Topology, cluster: Cluster) -> Iterator[Problem]:
    at = [node.site for node in cluster.nodes]
    if cluster.witness and topology.witness:
        at += [topology.witness.site] * cluster.witness_votes
    fatal = [site for site in sorted({node.site for node in cluster.nodes}) if at.count(site) * 2 >= len(at)]
    if fatal:
        what = f"the loss of site {' or '.join(fatal)} takes at least half of {len(at)} votes, and with it the quorum"
        hint = "spread the nodes and the witness over more sites"
        yield Problem(f"clusters.{cluster.name}.nodes", what, hint, "warning")


def lint_instances(topology: Topology, clusters: Sequence[Cluster]) -> Iterator[Problem]:
    """Yield a topology's problems with lost or blocked commits, failback, two-node pairs, and stock PAF's limits."""
    yield from _replication(clusters)
    yield from _failback(topology, clusters)
    for cluster in clusters:
        yield from _pairs(topology, cluster)
    limited = (instance_key(c, instance) for c in clusters for instance in c.instances if instance.max_lag_bytes)
    for key in limited if topology.helpers.stock else ():
        yield Problem(f"{key}.max_lag", "requires tuchanka's resource agent", "remove max_lag or helpers.stock")
    unguarded = (instance_key(c, i) for c in clusters if not c.found for i in c.instances if needs_failover_quorum(i))
    for key in unguarded if topology.helpers.stock else ():
        what = "PAF promotes a standby even if the standbys that confirmed the last commits are lost with the primary"
        yield Problem(f"{key}.synchronous", what, "accept that loss, or remove helpers.stock", "warning")
    if topology.helpers.stock and topology.archive is not None:
        what = (
            "PAF elects the standby that has received the most WAL by streaming, and would overlook WAL from "
            "the archive"
        )
        yield Problem("helpers.stock", what, "remove this key or [archive]")


def _replication(clusters: Sequence[Cluster]) -> Iterator[Problem]:
    for cluster in clusters:
        for instance in cluster.instances:
            if len(instance.nodes) < 2:
                continue
            key = instance_key(cluster, instance)
            if instance.found and instance.found.replication != "fixed":
                yield from _not_fixed(key, instance.found.replication)
            elif instance.synchronous is None:
                what = (
                    f"replication between its {len(instance.nodes)} nodes is asynchronous: commits that the primary "
                    "acknowledged but had not yet streamed at the moment of a fault are lost"
                )
                hint = f"accept that risk, or {advise_synchronous(instance)}"
                if instance.max_lag_bytes is None:
                    what += ", without a limit"
                    hint = f'set max_lag = "16MiB" to limit the loss; {hint}'
                yield Problem(key, what, hint, "warning")
            elif not instance.is_pair:
                yield from _synchronous(cluster, instance)


def _not_fixed(key: str, replication: str) -> Iterator[Problem]:
    if replication == "switched":
        what = "without a standby the agent lets the primary go on alone: what is written then is on one node"
        yield Problem(f"{key}.synchronous", what, "accept the risk, or add a node", "warning")
    else:
        what = "PostgreSQL's settings were not seen, so it is not known whether a failover loses or blocks commits"
        yield Problem(
            f"{key}.found.replication", what, "remove this key, and set synchronous if it applies", "warning"
        )


def _pairs(topology: Topology, cluster: Cluster) -> Iterator[Problem]:
    for instance in (instance for instance in cluster.instances if instance.is_pair):
        key = f"{instance_key(cluster, instance)}.synchronous.fallback"
        if not (len(instance.nodes) == len(cluster.nodes) == 2 and cluster.witness):
            what = "requires a cluster of two nodes with a witness, and a copy on both nodes"
            yield Problem(key, what, "add a witness to two nodes; with more nodes, remove fallback")
        elif instance.synchronous and instance.synchronous.count != 1:
            yield Problem(key, "a pair has one standby", "remove count")
        elif topology.helpers.stock or cluster.found:
            what = "requires tuchanka's resource agent with first aid"
            yield Problem(key, what, "deploy the cluster without helpers.stock, or remove fallback")
        else:
            timing = timing_of(topology, cluster)
            lost_s, failover_s = predict_lost_standby_s(timing), predict_power_off(timing).seconds
            yield describe_fallback(key, "Pacemaker", standby_s=lost_s, primary_s=failover_s)
    key = f"clusters.{cluster.name}.fencing.commit_fence"
    if cluster.fencing.commit_fence:
        if others := ", ".join(instance.name for instance in cluster.instances if not instance.is_pair):
            what = f"requires every instance to be a synchronous pair, but {others} could have two primaries"
            yield Problem(key, what, "remove commit_fence, or make every instance a pair")
        if not cluster.fencing.watchdog:
            yield Problem(key, "requires a watchdog that resets the old primary", 'add "watchdog" to levels')


def _failback(topology: Topology, clusters: Sequence[Cluster]) -> Iterator[Problem]:
    for cluster in clusters:
        for instance in cluster.instances:
            if instance.failback != "automatic" or len(instance.nodes) < 2:
                continue
            if topology.helpers.stock:
                what = "requires the helpers: without them, the primary could fail back to a lagging standby"
                hint = 'set failback = "wait", or remove helpers.stock'
                yield Problem(f"{instance_key(cluster, instance)}.failback", what, hint)
            if instance.synchronous is None:
                what = (
                    f"fails back to {instance.home} automatically although replication is asynchronous: a "
                    "second outage follows before the lost commits can be examined"
                )
                hint = 'set failback = "wait", or use synchronous replication'
                yield Problem(f"{instance_key(cluster, instance)}.failback", what, hint, "warning")


def _synchronous(cluster: Cluster, instance: Instance) -> Iterator[Problem]:
    sync = instance.synchronous
    assert sync is not None  # noqa: S101 - the caller looked
    key = f"{instance_key(cluster, instance)}.synchronous"
    standbys = len(instance.nodes) - 1
    sites = {node.name: node.site for node in cluster.nodes if node.name in instance.nodes}
    if sync.count > standbys:
        what = f"requires {counted(sync.count, 'standby')}, but there can be at most {standbys}: every commit blocks"
        yield Problem(f"{key}.count", what, _fewer(standbys - 1))
    elif sync.count == standbys:
        # An error and no warning: after a failover the old primary is missing among the standbys, so the new one
        # couldn't commit either. Such a cluster doesn't survive any single fault.
        what = (
            f"requires every standby ({standbys}): losing any node, and therefore every failover, blocks "
            "commits until the node is repaired"
        )
        yield Problem(f"{key}.count", what, _fewer(standbys - 1))
    else:
        at = list(sites.values())
        # So many stay after the loss of the site; one of them is the primary.
        blocking = [site for site in sorted(set(at)) if 0 < len(at) - at.count(site) <= sync.count]
        if blocking:
            what = (
                f"after the loss of site {' or '.join(blocking)} too few nodes are left for "
                f"{counted(sync.count, 'standby')}: commits block"
            )
            hint = "lower the count, or add a node" if sync.count > 1 else "add a node in another site"
            yield Problem(f"{key}.count", what, hint, "warning")
    if not (sync.other_site_first and sync.method == "FIRST"):
        yield from warn_of_neighbours(cluster, instance, 'use method = "FIRST" with other_site_first = true')
    if sync.other_site_first and len(set(sites.values())) < 2:
        what = "all nodes of the instance are in one site"
        yield Problem(f"{key}.other_site_first", what, "set it to false, or add a node in another site", "warning")
    if sync.other_site_first and sync.method == "ANY":
        what = "ANY ignores the order of the list"
        yield Problem(f"{key}.other_site_first", what, 'set method = "FIRST", or other_site_first = false', "warning")


def _fewer(most: int) -> str:
    """Return the hint for too many required synchronous standbys; ``most`` is the highest safe count."""
    if most < 1:
        return "use a pair (two nodes, a witness and the helpers), add a node, or set synchronous = false"
    return f"set at most {most}, or add a node"


def _late_watchdogs(topology: Topology, cluster: Cluster) -> Iterator[Problem]:
    """Warn of timeouts that suffice only for exact watchdogs, where tuchanka does not lengthen them."""
    timing = timing_of(topology, cluster)
    factor = UNMEASURED_FACTOR if topology.adopted else cluster.reset_factor
    exact_ms, late_ms = (least_fencing_ms(replace(timing, reset_factor=value)) for value in (1.0, factor))
    if cluster.fencing.watchdog and exact_ms <= timing.stonith_watchdog_timeout_ms < late_ms:
        which = "as iTCO_wdt can" if topology.adopted else "as set in machine.watchdog_factor"
        what = f"{cluster.name} can have two primaries if a watchdog resets after {factor:g} x its timeout, {which}"
        yield Problem("timing.stonith_watchdog_timeout_ms", what, f"set at least {late_ms}", "warning")


def lint_timeouts(topology: Topology, clusters: Sequence[Cluster]) -> Iterator[Problem]:
    """Yield a problem for each rule between timeouts (token, watchdog, monitor and so on) that the clusters violate.

    A violation that several clusters share is yielded once.
    """
    reported = set()
    for cluster in clusters:
        yield from _late_watchdogs(topology, cluster)
        timing = timing_with_exact_watchdogs(topology, cluster)
        of_pairs = {check(timing) for check in PAIR_RULES}
        for rule in rules(timing):
            if not rule.holds and rule not in reported:
                reported.add(rule)
                what = f'the rule "{rule.name}" doesn\'t hold: {rule.text} ({rule.source})'
                key = rule.key.replace("CLUSTER", cluster.name) if rule.key == LEVELS else f"timing.{rule.key}"
                is_tolerable = rule in of_pairs or (topology.adopted and rule.key in SLOW)
                yield Problem(key, what, rule.hint, "warning" if is_tolerable else "error")
