"""The picture of a cluster as planned: every primary at home, every VIP where it prefers to be. Pure."""

from collections.abc import Sequence

from tuchanka.node.links.settings import NETWORKS, LinkState
from tuchanka.topology.instance import NO_VIP, Instance
from tuchanka.topology.links import find_second_address, list_addresses
from tuchanka.topology.types import AnyMachine, Cluster, Node, Topology
from tuchanka.ui.diagram.model import (
    CopyBox,
    DeviceTag,
    Kind,
    MachineBox,
    NetworkTag,
    Picture,
    ReplicationLink,
    SiteBox,
    VipTag,
)

CAPTION = "as planned"
# What fence agents call the address of their device, today and formerly (fence-agents, fencing.py).
ADDRESSES = ("ip", "ipaddr")


def planned(topology: Topology, cluster: Cluster) -> Picture:
    """Return the diagram of a healthy cluster as the topology describes it, each primary on its preferred node."""
    machines = {node.name: _machine(cluster, node) for node in cluster.nodes}
    return Picture(
        title=cluster.name,
        caption=CAPTION + fenced_by(cluster),
        verdict="",
        tone="plain",
        problems=(),
        instances=tuple(instance.name for instance in cluster.instances),
        sites=sites(topology, cluster, machines),
        links=tuple(
            ReplicationLink(instance.name, instance.home, name, kind, kind)
            for instance in cluster.instances
            for name, kind in kinds(cluster, instance).items()
        ),
        votes=True if cluster.witness else None,
        levels=cluster.fencing.levels,
    )


def fenced_by(cluster: Cluster) -> str:
    """Return a caption's suffix that lists the fencing levels; empty if the cluster has no fencing device."""
    return f"; fenced by {', then by '.join(cluster.fencing.levels)}" if cluster.fencing.device else ""


def device(cluster: Cluster, node: Node) -> DeviceTag | None:
    """Return the diagram's label of a node's fencing device: its BMC, or agent and address; ``None`` without one."""
    fencing_device = cluster.fencing.device_of(node.name)
    if fencing_device is None:
        return None
    if node.bmc:
        return DeviceTag(f"BMC {node.bmc}")
    address = next((fencing_device.parameters[key] for key in ADDRESSES if key in fencing_device.parameters), "")
    return DeviceTag(f"{fencing_device.agent} {address}".rstrip())


def tag_networks(machine: AnyMachine, seen: Sequence[LinkState] = ()) -> tuple[NetworkTag, ...]:
    """Return a diagram's labels of a machine's two network links, with any state in ``seen``; none if it has one."""
    if not find_second_address(machine):
        return ()
    problems, tags = {link.network: link.problem for link in seen}, []
    for network, address in zip(NETWORKS, list_addresses(machine), strict=False):
        if problems.get(network):
            tags.append(NetworkTag(f"{network} link {address}: faulty", "bad"))
        else:
            tags.append(NetworkTag(f"{network} link {address}{': up' if seen else ''}"))
    return tuple(tags)


def sites(
    topology: Topology, cluster: Cluster, machines: dict[str, MachineBox], witness_note: str = ""
) -> tuple[SiteBox, ...]:
    """Return a diagram's box for each site with the cluster's nodes, witness or replicas, or a service machine.

    ``machines`` has the nodes' boxes by name; ``witness_note`` replaces the default text in the witness's box.
    """
    witness = topology.witness if cluster.witness else None
    boxes = []
    for site in topology.sites:
        inside = tuple(machines[node.name] for node in cluster.nodes if node.site == site.name)
        voter = None
        if witness is not None and witness.site == site.name:
            voter = MachineBox(
                witness.name,
                str(witness.address),
                note=witness_note or "gives the deciding vote",
                networks=tag_networks(witness),
            )
        services = tuple(
            MachineBox(host.name, str(host.address), note=f"runs {', '.join(host.runs) or 'nothing'}")
            for host in topology.services
            if host.site == site.name
        )
        replicas = (replica for replica in cluster.replicas if replica.site == site.name)
        services += tuple(
            MachineBox(copy.name, str(copy.address), note="replica, without a vote") for copy in replicas
        )
        if inside or voter or services:
            boxes.append(SiteBox(site.name, site.description, inside, voter, services))
    return tuple(boxes)


def kinds(cluster: Cluster, instance: Instance) -> dict[str, Kind]:
    """Return standby → its sync_state while all standbys stream and the primary is on its preferred (home) node.

    Source: PostgreSQL, pg_stat_replication: with FIRST the first ``count`` of the list are ``sync`` and the rest
    ``potential``; with ANY all are ``quorum``.
    """
    here = cluster.node(instance.home).site
    names = [name for name in instance.nodes if name != instance.home]
    asked = instance.synchronous
    if asked is None:
        return dict.fromkeys(names, "async")
    if asked.method == "ANY":
        return dict.fromkeys(names, "quorum")
    first = sorted(names, key=lambda name: cluster.node(name).site == here) if asked.other_site_first else names
    waited_for = first[: asked.count]
    return {name: "sync" if name in waited_for else "potential" for name in names}


def _machine(cluster: Cluster, node: Node) -> MachineBox:
    """Return the diagram's box for a node of a healthy cluster, with its servers, VIPs and fencing device."""
    copies = tuple(
        CopyBox(
            instance.name,
            instance.port,
            "primary" if node.name == instance.home else "standby",
            vips=_vips(instance, node.name),
        )
        if node.name in instance.nodes
        else None
        for instance in cluster.instances
    )
    return MachineBox(node.name, str(node.address), copies, device=device(cluster, node), networks=tag_networks(node))


def _vips(instance: Instance, node: str) -> tuple[VipTag, ...]:
    """Return the diagram's labels of the VIPs that a node holds while the primary is on its preferred (home) node.

    The standby VIPs are dealt out to the standbys in turn.
    """
    at_home = (VipTag(instance.primary_vip.name, str(instance.primary_vip.address), "primary"),) * (
        instance.primary_vip != NO_VIP
    )
    holders = [name for name in instance.nodes if name != instance.home] or [instance.home]
    return (at_home if node == instance.home else ()) + tuple(
        VipTag(vip.name, str(vip.address), "standby")
        for number, vip in enumerate(instance.standby_vips)
        if holders[number % len(holders)] == node
    )
