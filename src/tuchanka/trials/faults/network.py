"""Faults of the network: links that are pulled, and traffic that doesn't arrive.

Each partition is a function from a target to cuts: who can't hear whom. ``cut_fault`` makes the fault of it.

A fault lasts through a reboot, and spares the BMCs. With two networks it hits both, unless its name says otherwise.
No fault corrupts, duplicates or reorders packets. ``flapping-link`` can cause a fencing under ``fast``, and
``heavy-packet-loss`` that of the healthy node. ``partial-partition`` fences an unpredictable node, with an outage of
up to 30 s. After ``split-sites`` into halves, the witness votes for a pair's primary, or else for the lowest node ID.
"""

import asyncio
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial

from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.machines.base import CLIENT, Cut, Latency, Link, Power, Traffic, bmc_of
from tuchanka.topology.links import find_client_subnet
from tuchanka.topology.prediction import Reaction
from tuchanka.topology.types import Cluster, Topology
from tuchanka.trials.faults import conditions
from tuchanka.trials.faults.conditions import serves, survives, survives_without_device
from tuchanka.trials.faults.fault import (
    Fault,
    GivesUp,
    HealRank,
    Scope,
    Target,
    comes_back,
    fits_all,
    waits_for_healing,
)
from tuchanka.trials.faults.inside import run_inside
from tuchanka.trials.faults.targets import machines_of

Cuts = Callable[[Target], Iterable[Cut]]

# Whose the cuts are that hit a whole site, by hand; no cluster is called so.
WHOLE_LAB = "-"
DELAY_MS = 100
LOSS_PERCENT = 10
# Half of all answers never come.
HEAVY_LOSS_PERCENT = 30
FLAPS = 5
FLAP_S = 1.0
SWITCH_REBOOT_S = 20.0


def label(fault: str, target: Target) -> str:
    """Return the name under which a fault's packet-drop rules are installed: ``fault.target.cluster``."""
    return f"{fault}.{target.name}.{target.cluster.name if target.cluster else WHOLE_LAB}"


def is_of(name: str, target: Target) -> bool:
    """Say whether the packet-drop rules installed as ``name`` (``fault.target.cluster``) belong to ``target``.

    They must affect one of its machines. If ``target`` has a cluster, the rules of other clusters don't count.
    """
    _, hit, owner = name.split(".", 2)
    if target.cluster is not None and owner not in {target.cluster.name, WHOLE_LAB}:
        return False
    cluster = None if owner == WHOLE_LAB else target.deployment.topology.cluster(owner)
    return not set(target.machine_names).isdisjoint(machines_of(target.deployment.topology, cluster, "node", hit))


async def block(name: str, cuts: Cuts, target: Target) -> float:
    """Install the packet-drop rules ``cuts(target)`` for the fault ``name``; return when, in monotonic time."""
    return await target.deployment.provider.network.block(label(name, target), tuple(cuts(target)))


async def set_link(target: Target, *, up: bool) -> float:
    """Bring the network link of each target machine up or down; return the monotonic time of the first."""
    return min(await together(*(machine.link(up=up) for machine in target.machines)))


async def reconnect(target: Target) -> None:
    """Heal network faults: bring the target's links up, and remove its packet-drop rules and delays."""
    network = target.deployment.provider.network
    for name in await network.blocked():
        if is_of(name, target):
            await network.unblock(name)
    for machine in target.machines:
        await machine.link(up=True)
        await network.undelay(machine.name)


# Who can't hear whom


def one_way(sources: Sequence[str], destinations: Sequence[str], *, loss_percent: int = 100) -> tuple[Cut, ...]:
    """Return the rules (cuts) that drop ``loss_percent`` of the packets from each source to each destination."""
    return tuple(Cut(a, b, loss_percent=loss_percent) for a in sources for b in destinations)


def both_ways(these: Sequence[str], those: Sequence[str], *, loss_percent: int = 100) -> tuple[Cut, ...]:
    """Return the rules (cuts) that drop ``loss_percent`` of the packets between two groups, in both directions."""
    return one_way(these, those, loss_percent=loss_percent) + one_way(those, these, loss_percent=loss_percent)


def bmcs(topology: Topology, machines: Collection[str]) -> list[str]:
    """Return the names by which packet-drop rules address the BMCs of ``machines``, for those that have a BMC."""
    return [bmc_of(node) for node in topology.bmcs if node in machines]


def others(target: Target) -> list[str]:
    """Return the machines of the lab that aren't the target's."""
    return [
        machine.name for machine in target.deployment.topology.machines if machine.name not in target.machine_names
    ]


def outside(target: Target) -> list[str]:
    """Return the names of all that a fault's target can be cut off from: other machines, all BMCs, the clients.

    A machine's BMC has a cable of its own, so it is outside, too.
    """
    topology = target.deployment.topology
    return [*others(target), *bmcs(topology, [machine.name for machine in topology.machines]), CLIENT]


def hit_nodes(target: Target) -> list[tuple[Cluster, str]]:
    """Return the cluster and the name of each database node among the fault's target machines."""
    return [
        (cluster, node.name)
        for cluster in target.clusters
        for node in cluster.nodes
        if node.name in target.machine_names
    ]


def lose_packets(percent: int, target: Target) -> tuple[Cut, ...]:
    """Return the rules (cuts) that drop ``percent`` % of all packets to and from the target's machines."""
    return both_ways(target.machine_names, outside(target), loss_percent=percent)


def around_each(target: Target) -> tuple[Cut, ...]:
    """Return the packet-drop rules (cuts) that isolate each target machine from everything, even each other."""
    names = target.machine_names
    return (*(Cut(a, b) for a in names for b in names if a != b), *both_ways(names, outside(target)))


def around_site(target: Target) -> tuple[Cut, ...]:
    """Return the packet-drop rules (cuts) that isolate the target site, with its BMCs, from others and clients."""
    topology, rest = target.deployment.topology, others(target)
    inside = [*target.machine_names, *bmcs(topology, target.machine_names)]
    return both_ways(inside, [*rest, *bmcs(topology, rest), CLIENT])


def between_nodes(cluster: Cluster) -> tuple[Cut, ...]:
    """Return the packet-drop rules (cuts) between all nodes of the cluster that are in different sites."""
    return tuple(Cut(a.name, b.name) for a in cluster.nodes for b in cluster.nodes if a.site != b.site)


def between_sites(topology: Topology, cluster: Cluster) -> tuple[Cut, ...]:
    """Return the packet-drop rules that cut each node off from the nodes, BMCs and proxies of other nodes' sites."""
    proxies = {name for instance in cluster.instances if instance.proxy for name in instance.proxy.machines}
    sites = {bmc_of(node.name): node.site for node in cluster.nodes if node.bmc}
    sites |= {name: topology.machine(name).site for name in sorted(proxies) if not topology.is_node(name)}
    pairs = ((a.name, b.site) for a in cluster.nodes for b in cluster.nodes if a.site != b.site)
    far = dict.fromkeys((node, name) for node, site in pairs for name in sites if sites[name] == site)
    return (*between_nodes(cluster), *(cut for node, name in far for cut in (Cut(node, name), Cut(name, node))))


def from_one_other(cluster: Cluster, name: str) -> tuple[Cut, ...]:
    """Return the packet-drop rules (cuts) between the node ``name`` and its predecessor in the ring of nodes.

    Corosync's token goes round in that order, so only neighbours miss it; a third node resends other nodes' messages.
    """
    names = [node.name for node in cluster.nodes]
    return both_ways([name], [names[names.index(name) - 1]])


def from_witness(target: Target) -> tuple[Cut, ...]:
    """Return the packet-drop rules (cuts) between the witness and the target's machines; none without a witness."""
    witness = target.deployment.topology.witness
    return both_ways([witness.name] if witness else [], target.machine_names)


def replication(cluster: Cluster, nodes: Sequence[str]) -> tuple[Cut, ...]:
    """Return the packet-drop rules (cuts) that block PostgreSQL's ports between ``nodes`` and the other nodes."""
    return tuple(
        Cut(cut.source, cut.destination, tcp_port=instance.port)
        for instance in cluster.instances
        for cut in both_ways(
            [node for node in instance.nodes if node in nodes], [node for node in instance.nodes if node not in nodes]
        )
    )


def one_side_serves(target: Target) -> bool:
    """Say whether, with the sites split, one site alone could serve the target's instance; true if it has none."""
    if target.cluster is None or target.instance is None:
        return True
    sites = {node.site for node in target.cluster.nodes}
    groups = ([node.name for node in target.cluster.nodes if node.site == site] for site in sites)
    return any(serves(target.cluster, target.instance, group) for group in groups)


def one_side_is_sure(target: Target) -> bool:
    """Say whether service should resume during a split of the sites that also cuts off the BMCs.

    One site must be able to serve alone, and only a watchdog can fence the nodes of the other site.
    """
    return one_side_serves(target) and (target.cluster is None or target.cluster.fencing.watchdog)


network_fault = partial(
    Fault, family="network", scope="node", heal=reconnect, heal_rank=HealRank.NETWORK, gives_up="by vote"
)


def cut_fault(
    name: str,
    scope: Scope,
    cuts: Cuts,
    *,
    does: str,
    expect: str,
    proves: str,
    returns: Callable[[Target], bool] = comes_back,
    unfit: Callable[[Cluster], str] = fits_all,
    predicts: Reaction | None = None,
    unsettled: bool = False,
    gives_up: GivesUp = "by vote",
    hold_s: float = 0.0,
) -> Fault:
    """Return a network fault that installs the packet-drop rules ``cuts(target)``; healing removes them.

    ``unsettled``: the membership may change until the healing, so daemons may exit, and other nodes may be fenced.
    The other arguments become the fields of ``Fault``, which describes them.
    """
    return network_fault(
        name=name,
        scope=scope,
        needs=(Traffic,),
        does=does,
        expect=expect,
        proves=proves,
        apply=partial(block, name, cuts),
        returns=returns,
        unfit=unfit,
        predicts=predicts,
        gives_up=gives_up,
        exempt=("daemons", "bystanders") if unsettled else (),
        hold_s=hold_s,
    )


# A link, and a delay


async def unlink(target: Target) -> float:
    """Take the network link of each target machine down; return the monotonic time of the first."""
    return await set_link(target, up=False)


async def flap(target: Target) -> float:
    """Take the target's links down and up again ``FLAPS`` times; return when they first went down (monotonic)."""
    began = 0.0
    for _ in range(FLAPS):
        down = await set_link(target, up=False)
        began = began or down
        await asyncio.sleep(FLAP_S)
        await set_link(target, up=True)
        await asyncio.sleep(FLAP_S)
    return began


async def delay(target: Target) -> float:
    """Delay all packets to the target's machines by ``DELAY_MS``; return the monotonic time of the first."""
    network = target.deployment.provider.network
    return min([await network.delay(machine.name, DELAY_MS) for machine in target.machines])


# An address that two machines have

TAKE = """\
device=$(ip -oneline -4 address show to "$1" | awk '{ print $2; exit }') && shift
for address; do ip address replace "$address/32" dev "$device"; done
"""
GIVE_BACK = """\
for address; do
    ip -oneline -4 address show to "$address" | while read -r _ device _; do
        ip address del "$address/32" dev "$device" && echo "$address"
    done
done
"""


def addresses(target: Target) -> list[str]:
    """Return the writers' VIPs of the target's instance; else those of its cluster, or of all with a witness."""
    with_witness = [cluster for cluster in target.deployment.topology.clusters if cluster.witness]
    clusters = [target.cluster] if target.cluster else with_witness
    every = [instance for cluster in clusters for instance in cluster.instances]
    instances = [target.instance] if target.instance else every
    return [str(vip.address) for instance in instances for vip in instance.vips if vip not in instance.standby_vips]


def needs_vips(cluster: Cluster) -> str:
    """Say why the witness can't take the cluster's VIPs; empty if it can."""
    has_vips = all(instance.has_vip or instance.proxy_vip for instance in cluster.instances)
    return conditions.needs_witness(cluster) or ("" if has_vips else "an instance has no VIP")


async def take_addresses(target: Target) -> float:
    """Cause an IP conflict: add the writers' VIPs to the witness, and announce them; return when it had them."""
    (witness,) = target.machines
    subnet = find_client_subnet(target.deployment.topology, witness.name)
    await witness.run(["sh", "-ec", TAKE, "take", str(subnet), *addresses(target)])
    took = time.monotonic()
    await run_inside(witness, "announce", *addresses(target))
    return took


async def give_addresses_back(target: Target) -> None:
    """Heal an IP conflict: remove the writers' VIPs from the witness, and have their holders announce them."""
    topology = target.deployment.topology
    for machine in target.machines:
        if topology.witness is None or machine.name != topology.witness.name or await machine.power_state() == "off":
            continue
        await machine.wait_ready()
        removed = (await machine.run(["sh", "-c", GIVE_BACK, "give", *addresses(target)])).stdout.split()
        for node in [node for cluster in topology.clusters if removed for node in target.deployment.nodes(cluster)]:
            if await node.power_state() == "on":
                await run_inside(node, "announce", *removed)


FAULTS = (
    cut_fault(
        "cut-from-cluster",
        "node",
        lambda target: both_ways(target.machine_names, others(target)),
        does="cuts a node off from the other nodes and the witness, but not from the clients",
        expect="the node resets itself, and a standby is promoted; synchronous commits block meanwhile",
        proves="A synchronous primary that clients can still reach acknowledges no commit that its successor lacks.",
        returns=survives,
        predicts="failover",
    ),
    cut_fault(
        "cut-replication",
        "node",
        lambda target: (cut for cluster in target.clusters for cut in replication(cluster, target.machine_names)),
        does="blocks PostgreSQL's traffic between a node and the other nodes; all other traffic passes",
        expect="there is no failover; synchronous commits block, or use another standby",
        proves="Interrupted replication causes no failover, and the standbys catch up afterwards.",
        returns=waits_for_healing,
        unfit=conditions.needs_standby,
    ),
    cut_fault(
        "cut-witness",
        "cluster",
        from_witness,
        does="cuts the witness off from all nodes of a cluster",
        expect="clients are not affected, because the nodes have quorum without the witness",
        proves="PostgreSQL stays in service without the tie-breaking vote, as long as all nodes are running.",
        unfit=conditions.needs_witness,
    ),
    network_fault(
        name="flapping-link",
        needs=(Link,),
        does=f"disconnects a node's network link for {FLAP_S:g} s and reconnects it for {FLAP_S:g} s, {FLAPS} times",
        expect="clients are affected only while the link flaps, or there is exactly one failover",
        proves="A flapping network link causes neither repeated fencing nor two primaries.",
        apply=flap,
        exempt=("daemons", "bystanders"),
    ),
    cut_fault(
        "heavy-packet-loss",
        "node",
        partial(lose_packets, HEAVY_LOSS_PERCENT),
        does=f"drops {HEAVY_LOSS_PERCENT} % of a node's packets in each direction, so half of all round trips fail",
        expect="writes are slow, or stop until the healing; the cluster's membership may change repeatedly",
        proves="Heavy packet loss violates no guarantee, and the cluster becomes healthy again afterwards.",
        returns=waits_for_healing,
        unsettled=True,
    ),
    cut_fault(
        "isolate-site",
        "site",
        around_site,
        does="isolates a site and its BMCs from the other sites and the clients; traffic within the site passes",
        expect="the isolated nodes reset themselves, and a standby in another site is promoted",
        proves="An isolated site serves no outside client, and no guaranteed commit is lost.",
        returns=survives_without_device,
        predicts="failover without device",
    ),
    network_fault(
        name="latency",
        needs=(Latency,),
        does=f"delays all packets to a node by {DELAY_MS} ms",
        expect="commits are slower, and there is no failover",
        proves="The cluster's timeouts tolerate high network latency.",
        apply=delay,
    ),
    cut_fault(
        "network-outage",
        "cluster",
        around_each,
        does=f"drops all packets to and from every node, like a rebooting switch; {SWITCH_REBOOT_S:g} s in a trial",
        expect="every node loses quorum and stops serving; with automatic rejoin, the cluster then starts by itself",
        proves="An outage of the whole network loses no guaranteed commit, and leaves one primary.",
        returns=waits_for_healing,
        hold_s=SWITCH_REBOOT_S,
    ),
    cut_fault(
        "one-way-deaf",
        "node",
        lambda target: one_way(outside(target), target.machine_names),
        does="drops all packets to a node; the node's outgoing packets still arrive",
        expect="the node loses quorum and resets itself, and a standby is promoted",
        proves="A one-way network failure is handled like a complete network failure.",
        returns=survives,
        unsettled=True,
    ),
    cut_fault(
        "one-way-mute",
        "node",
        lambda target: one_way(target.machine_names, outside(target)),
        does="drops all packets from a node; the node still receives packets",
        expect="the node loses quorum and resets itself, and a standby is promoted",
        proves="A one-way network failure is handled like a complete network failure.",
        returns=survives,
        unsettled=True,
    ),
    cut_fault(
        "packet-loss",
        "node",
        partial(lose_packets, LOSS_PERCENT),
        does=f"drops {LOSS_PERCENT} % of a node's packets in each direction",
        expect="writes are slower, and there is no failover",
        proves="The cluster's timeouts tolerate moderate packet loss.",
        unsettled=True,
    ),
    cut_fault(
        "partial-partition",
        "node",
        lambda target: (cut for pair in hit_nodes(target) for cut in from_one_other(*pair)),
        does="cuts the link between a node and the preceding node of the topology; all other links work",
        expect="the membership is unstable until a watchdog resets one of the two nodes; the other nodes continue",
        proves="After a partial network partition, the nodes agree on one membership and one primary.",
        returns=survives,
        unfit=conditions.three_nodes,
        unsettled=True,
    ),
    Fault(
        name="rogue-address",
        family="network",
        scope="witness",
        needs=(Runner, Power),
        does="assigns the primary's or the proxies' VIP to the witness as well, and announces it there by ARP",
        expect="the witness rejects the clients' connections until the healing; the cluster detects nothing",
        proves=(
            "A duplicate IP address causes neither a lost commit nor a failover, "
            "and clients reconnect as soon as it is removed."
        ),
        apply=take_addresses,
        heal=give_addresses_back,
        heal_rank=HealRank.NETWORK,
        returns=waits_for_healing,
        unfit=needs_vips,
        exempt=("VIPs",),
    ),
    cut_fault(
        "split-sites",
        "cluster",
        lambda target: (
            cut for cluster in target.clusters for cut in between_sites(target.deployment.topology, cluster)
        ),
        does="cuts the links between the sites, BMCs and proxies too; the witness and the clients reach both sites",
        expect="the site that gets the witness's vote provides the service; the other site's nodes reset themselves",
        proves="The tie-breaking vote selects one site, and clients that reach both sites never find two primaries.",
        returns=one_side_is_sure,
        unfit=conditions.several_sites,
        unsettled=True,
    ),
    network_fault(
        name="unlink",
        needs=(Link,),
        does="disconnects a node's network link",
        expect="the isolated node loses quorum and resets itself; a standby is promoted after the fencing",
        proves="An isolated primary stops before the new primary accepts writes, and the trial measures the margin.",
        apply=unlink,
        returns=survives,
        predicts="failover",
    ),
)
