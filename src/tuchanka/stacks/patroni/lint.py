"""What can be said against clusters of Patroni's before they are built: etcd, what it can't do, settings. Pure."""

from collections import Counter
from collections.abc import Iterator, Sequence

from tuchanka.base.errors import Problem
from tuchanka.stacks.patroni.names import instances_on, members
from tuchanka.stacks.patroni.settings import LEAST, Settings, predict, predict_lost_standby_s, rules, settings_of
from tuchanka.topology.failover import Synchronous
from tuchanka.topology.instance import Instance
from tuchanka.topology.remarks import advise_synchronous, counted, describe_fallback, instance_key, warn_of_neighbours
from tuchanka.topology.types import Cluster, Topology

LEAST_MEMBERS = 3


def lint_votes(topology: Topology, clusters: Sequence[Cluster]) -> Iterator[Problem]:
    """Yield a problem if a cluster's etcd would not survive a loss, or if clusters share the witness."""
    for cluster in clusters:
        yield from _etcd(topology, cluster)
    witnesses = [cluster.name for cluster in clusters if cluster.witness]
    if len(witnesses) > 1:
        what = f"would be an etcd member for {' and '.join(witnesses)}, but a machine runs only one etcd"
        yield Problem("witness", what, "set witness = false in the other clusters, and add a third node to each")


def lint_instances(topology: Topology, clusters: Sequence[Cluster]) -> Iterator[Problem]:
    """Yield problems with the watchdog, with replication, and with keys that Patroni does not support."""
    for cluster in clusters:
        yield from _watchdog(cluster)
        if cluster.fencing.commit_fence:
            what = "Patroni always waits until the old primary's lease has ended"
            key = f"clusters.{cluster.name}.fencing.commit_fence"
            yield Problem(key, what, 'remove commit_fence, or set stack = "pacemaker"')
        for instance in cluster.instances:
            yield from _instance(cluster, instance)


def lint_timeouts(topology: Topology, clusters: Sequence[Cluster]) -> Iterator[Problem]:
    """Yield a problem for each violated rule between a cluster's ttl, loop_wait and retry_timeout."""
    for cluster in clusters:
        for rule in rules(settings_of(cluster)):
            if not rule.holds:
                what = f'the rule "{rule.name}" doesn\'t hold: {rule.text} ({rule.source})'
                yield Problem(f"clusters.{cluster.name}.patroni.{rule.key}", what, rule.hint)


def _etcd(topology: Topology, cluster: Cluster) -> Iterator[Problem]:
    key = f"clusters.{cluster.name}.witness"
    if cluster.witness and topology.witness is None:
        yield Problem(key, "requires a third etcd member, but there is no [witness]", "add [witness]")
        return
    if cluster.found:
        if 0 < len(cluster.found.etcd) < LEAST_MEMBERS:
            what = (
                f"{counted(len(cluster.found.etcd), 'member')} of etcd: the loss of any member also stops the primary"
            )
            yield Problem(f"clusters.{cluster.name}.found.etcd", what, "have three")
        return
    voters = members(topology, cluster)
    if len(voters) < LEAST_MEMBERS:
        what = f"{counted(len(voters), 'member')} of etcd: the loss of that member also stops the primary"
        yield Problem(key, what, "set witness = true, or add a node")
        return
    site, most = Counter(voter.site for voter in voters).most_common(1)[0]
    if 2 * most > len(voters):
        what = f"the loss of site {site} takes {most} of {len(voters)} members of etcd, and with them every primary"
        yield Problem(f"clusters.{cluster.name}.nodes", what, "spread the nodes over more sites", "warning")


def _watchdog(cluster: Cluster) -> Iterator[Problem]:
    """Yield a problem if a node has several instances: only one of their Patronis can open the watchdog."""
    shared = [node.name for node in cluster.nodes if len(instances_on(cluster, node.name)) > 1]
    mode = settings_of(cluster).watchdog
    if not shared or mode == "off":
        return
    what = f"{shared[0]} has one watchdog, which only one Patroni primary can use: "
    key = f"clusters.{cluster.name}.patroni.watchdog"
    if mode == "required":
        what += "a second instance is not promoted on that node"
        yield Problem(key, what, "set 'automatic', or use two clusters")
    else:
        what += "a second primary on that node has no watchdog"
        yield Problem(key, what, "accept the risk, or use two clusters", "warning")


def _instance(cluster: Cluster, instance: Instance) -> Iterator[Problem]:
    key, settings = instance_key(cluster, instance), settings_of(cluster)
    for name, least in LEAST.items():
        if (asked := instance.settings.get(name, "")).isdecimal() and int(asked) < least:
            what = f"Patroni rejects {name} below {least}, and uses its own default instead"
            yield Problem(f"{key}.settings.{name}", what, f"set at least {least}", "warning")
    if instance.standby_vips:
        what = "vip-manager supports only the primary's VIP"
        yield Problem(f"{key}.standby_vips", what, "remove standby_vips, and connect readers to the nodes' addresses")
    if instance.proxy_vip:
        what = "needs Pacemaker, because vip-manager moves an address only with the primary"
        yield Problem(f"{key}.proxy.vip", what, "remove vip, and let clients list the proxies")
    if instance.failback == "automatic":
        yield Problem(f"{key}.failback", "Patroni never moves a primary back by itself", 'set "wait"')
    if instance.found and instance.found.replication == "unknown":
        return
    if instance.synchronous is None:
        what = (
            "replication is asynchronous: a failover may lose up to maximum_lag_on_failover = "
            f"{instance.max_lag_bytes or settings.maximum_lag_on_failover} bytes of acknowledged commits, "
            "and those of the last loop_wait"
        )
        yield Problem(key, what, f"accept that, or {advise_synchronous(instance)}", "warning")
        return
    yield from warn_of_neighbours(cluster, instance, "raise count to the number of copies in that site")
    yield from _synchronous(key, instance, instance.synchronous, settings)


def _synchronous(key: str, instance: Instance, synchronous: Synchronous, settings: Settings) -> Iterator[Problem]:
    if synchronous.other_site_first:
        what = "Patroni itself chooses the synchronous standbys, whatever their site"
        yield Problem(f"{key}.synchronous.other_site_first", what, "write false")
    if synchronous.count > len(instance.nodes) - 1:
        what = f"asks for {counted(synchronous.count, 'standby')} of {len(instance.nodes) - 1}"
        yield Problem(f"{key}.synchronous.count", what, "lower the count, or add a node")
    elif instance.is_pair and settings.synchronous_mode_strict:
        what = "contradicts synchronous_mode_strict, with which commits wait for a lost standby"
        yield Problem(f"{key}.synchronous.fallback", what, "remove one of the two keys")
    elif instance.is_pair and (failover := predict(settings, "failover")):
        lost_s = predict_lost_standby_s(settings)
        yield describe_fallback(
            f"{key}.synchronous.fallback", "Patroni", standby_s=lost_s, primary_s=failover.seconds
        )
    elif settings.synchronous_mode_strict and len(instance.nodes) == 2:  # Patroni lowers a higher count by itself
        what = "synchronous_mode_strict: the loss of the standby, and so every failover, blocks commits"
        yield Problem(f"{key}.synchronous.count", what, "add a node, or remove synchronous_mode_strict", "warning")
    elif not settings.synchronous_mode_strict:
        what = (
            "without a standby the primary continues alone: its commits are then on one node only, and no other "
            "node is promoted until that node is back"
        )
        yield Problem(f"{key}.synchronous", what, "accept the risk, or set synchronous_mode_strict = true", "warning")
