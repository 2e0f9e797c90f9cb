"""Faults of one of a cluster's two networks. Those of ``network`` hit both networks at once."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from tuchanka.base.waiting import together
from tuchanka.machines.base import Cut, Link, TwoLinks
from tuchanka.node.links.settings import NetworkName
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.fault import Fault, Target, waits_for_healing
from tuchanka.trials.faults.network import SWITCH_REBOOT_S, around_each, cut_fault, network_fault


def needs_two_networks(cluster: Cluster) -> str:
    """Return why a fault of only one network can't be tried on the cluster; empty if it can."""
    return "" if has_two_networks(cluster) else f"{cluster.name} has only one network"


def cut_network(network: NetworkName, target: Target) -> Sequence[Cut]:
    """Return the packet-drop rules (cuts) that isolate each target machine on one of its two networks."""
    return [replace(cut, network=network) for cut in around_each(target)]


def cross_networks(target: Target) -> Sequence[Cut]:
    """Return packet-drop rules that leave the target only the client network, and other nodes only replication."""
    nodes = (node.name for cluster in target.clusters for node in cluster.nodes)
    others = tuple(target.deployment.machine(name) for name in nodes if name not in target.machine_names)
    return [*cut_network("replication", target), *cut_network("client", replace(target, machines=others))]


async def unplug(network: NetworkName, target: Target) -> float:
    """Unplug each target machine from one of its two networks; return the monotonic time of the first."""
    machines = (machine for machine in target.machines if isinstance(machine, TwoLinks))
    return min(await together(*(machine.unplug(network) for machine in machines)))


def _make_unlink_fault(network: NetworkName, *, expect: str, proves: str) -> Fault:
    return network_fault(
        name=f"unlink-{network}-network",
        needs=(Link,),
        does=f"disconnects a node's link to the {network} network",
        expect=expect,
        proves=proves,
        apply=partial(unplug, network),
        unfit=needs_two_networks,
        gives_up="in order",
    )


_cut = partial(cut_fault, unfit=needs_two_networks)
FAULTS = (
    _cut(
        "client-network-outage",
        "cluster",
        partial(cut_network, "client"),
        does=f"drops all packets of the nodes on the client network; {SWITCH_REBOOT_S:g} s in a trial",
        expect="clients wait for the network, and there is no failover",
        proves="No primary moves to a node that clients can't reach either.",
        returns=waits_for_healing,
        gives_up="in order",
        hold_s=SWITCH_REBOOT_S,
    ),
    _cut(
        "crossed-networks",
        "node",
        cross_networks,
        does="cuts a node off from the replication network, and the other nodes off from the client network",
        expect="the nodes lose each other, and the side with quorum keeps a primary, which clients may not reach",
        proves="Nodes that are left with different networks never write two histories.",
        returns=waits_for_healing,
        unsettled=True,
        hold_s=SWITCH_REBOOT_S,
    ),
    _cut(
        "cut-client-network",
        "node",
        partial(cut_network, "client"),
        does="drops a node's packets on the client network; the link keeps its carrier",
        expect="a primary hands over to a standby that still reaches the gateway",
        proves="A silent failure of the client network is found, and the handover loses no commit.",
        gives_up="in order",
    ),
    _cut(
        "replication-network-outage",
        "cluster",
        partial(cut_network, "replication"),
        does="drops all packets of the nodes on the replication network, like a rebooting switch",
        expect="replication continues on the client network, and there is no failover",
        proves="The loss of the replication network ends no session.",
        gives_up="in order",
    ),
    _make_unlink_fault(
        "client",
        expect="a primary hands over to a standby, and no node is fenced",
        proves="A primary that clients can't reach is replaced without the loss of a commit.",
    ),
    _make_unlink_fault(
        "replication",
        expect="replication continues on the client network, and there is no failover",
        proves="The loss of one link causes neither a fencing nor a failover.",
    ),
)
