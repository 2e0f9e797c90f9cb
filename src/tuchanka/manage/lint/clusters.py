"""What a cluster survives: its votes, what switches a node off, and the rules that its timeouts keep. Pure."""

from collections.abc import Iterator

from tuchanka.base.errors import Problem
from tuchanka.cluster.contract.blueprint import blueprint_of, group_clusters_by_stack
from tuchanka.services.zabbix.names import ZABBIX
from tuchanka.topology.traits import NAMES, traits_of
from tuchanka.topology.types import Topology


def witness_stands_apart(topology: Topology) -> Iterator[Problem]:
    """Warn if no cluster uses the witness, or if it shares a site with nodes that it votes for."""
    if topology.witness is None:
        return
    users = [cluster for cluster in topology.clusters if cluster.witness]
    if not (users or topology.has_archive_on_witness):
        hint = "set witness = true in a cluster, or remove [witness]"
        yield Problem("witness", "no cluster uses the witness", hint, "warning")
    place = topology.witness.site
    local = [cluster.name for cluster in users if any(node.site == place for node in cluster.nodes)]
    if local:
        what = (
            f"{place} also has nodes of {', '.join(local)}: losing that site loses both their votes and the witness's"
        )
        yield Problem("witness.site", what, "move the witness to a separate site", "warning")


def fencing_holds(topology: Topology) -> Iterator[Problem]:
    """Report fencing by a device alone, unused BMCs, and watchdogs on two nodes without a witness."""
    for cluster in topology.clusters:
        key = f"clusters.{cluster.name}.fencing.levels"
        if cluster.fencing.device and not cluster.fencing.watchdog:
            what = (
                "if a fencing device fails together with its node (a site loses power or network), failover "
                "waits until an administrator confirms that the node is off"
            )
            yield Problem(key, what, 'set ["device", "watchdog"], or accept that risk', "warning")
        if not cluster.fencing.device:
            for node in (node for node in cluster.nodes if node.bmc is not None):
                what, hint = "no fencing level uses this BMC", 'set fencing.levels = ["device", "watchdog"]'
                yield Problem(f"clusters.{cluster.name}.nodes.{node.name}.bmc", what, hint, "warning")
        elif cluster.fencing.watchdog and len(cluster.nodes) == 2 and not cluster.witness:
            # sbd resets a lone node (sbd-cluster.c, CHECK_TWO_NODE).
            what = (
                "with two nodes and no witness, losing one node triggers the watchdog of the other, so the "
                "surviving node is reset too"
            )
            yield Problem(key, what, 'set ["device"], or add witness = true')


def servers_heal_themselves(topology: Topology) -> Iterator[Problem]:
    """Report where a failed node can't rejoin without an administrator, and automatic rejoin if adopted."""
    for cluster in topology.clusters:
        key = f"clusters.{cluster.name}.rejoin"
        if cluster.traits.always_starts_on_boot:
            continue
        if topology.adopted and cluster.heals_itself:
            yield Problem(key, "requires a cluster that tuchanka has deployed", "remove the key")
        elif not topology.environment.is_disposable and not (topology.adopted or cluster.heals_itself):
            who = "a former primary" if cluster.start_on_boot else "a node, or the whole cluster,"
            what = f"after a power cut or a network outage, {who} waits for an administrator"
            yield Problem(key, what, 'set rejoin = "automatic"', "warning")
        for instance in cluster.instances if cluster.heals_itself else ():
            if not (instance.synchronous or instance.accept_loss):
                what = "a former primary with unreplicated commits waits for an administrator"
                hint = "use synchronous replication, or set accept_loss = true"
                yield Problem(f"clusters.{cluster.name}.instances.{instance.name}", what, hint, "warning")


def zabbix_can_read_clusters(topology: Topology) -> Iterator[Problem]:
    """Yield an error for each Zabbix machine if a cluster's stack has no collector for Zabbix."""
    if all(cluster.traits.collector for cluster in topology.clusters):
        return
    for machine in topology.services:
        if ZABBIX in machine.runs:
            readable = " or ".join(name.capitalize() for name in NAMES if traits_of(name).collector)
            what = f"Zabbix can monitor only {readable} clusters"
            hint = "remove Zabbix and use 'tuchanka metrics', or split the topology into two deployments"
            yield Problem(f"services.{machine.name}.runs", what, hint)


def stacks_have_votes(topology: Topology) -> Iterator[Problem]:
    """Yield the problems that each stack finds in the quorum votes of its clusters."""
    for name, clusters in group_clusters_by_stack(topology).items():
        yield from blueprint_of(name).lint_votes(topology, clusters)


def stacks_keep_instances(topology: Topology) -> Iterator[Problem]:
    """Yield the problems that each stack finds in its instances' replication, VIPs and failback."""
    for name, clusters in group_clusters_by_stack(topology).items():
        yield from blueprint_of(name).lint_instances(topology, clusters)


def timing_rules_hold(topology: Topology) -> Iterator[Problem]:
    """Yield the problems that each stack finds in its clusters' timeouts."""
    for name, clusters in group_clusters_by_stack(topology).items():
        yield from blueprint_of(name).lint_timeouts(topology, clusters)
