"""The picture of a cluster as it was seen. Pure."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import get_args

from tuchanka.base.findings import Finding
from tuchanka.base.sizes import size
from tuchanka.cluster.links import is_explained
from tuchanka.cluster.state import ClusterState, Copy, InstanceState, NodeState
from tuchanka.topology.types import Cluster, Node, Topology
from tuchanka.ui.diagram.model import (
    CopyBox,
    DeviceTag,
    Kind,
    MachineBox,
    Picture,
    ReplicationLink,
    Role,
    Tone,
    VipTag,
)
from tuchanka.ui.diagram.plan import device, fenced_by, sites, tag_networks

ROLES: dict[str, Role] = {"primary": "primary", "standby": "standby", "unknown": "unknown"}


def seen(
    topology: Topology, cluster: Cluster, state: ClusterState, problems: Sequence[Finding], *, when: str
) -> Picture:
    """Return the diagram of a cluster's observed state and problems; ``when`` is the time for the caption."""
    quorum = state.quorum
    machines = {node.name: _machine(cluster, node, state) for node in cluster.nodes}
    voter = {True: "gives the deciding vote", False: "gives no vote", None: ""}[quorum.device]
    votes = f"{quorum.votes} of {quorum.expected} votes, {'' if quorum.quorate else 'no '}quorum"
    return Picture(
        title=cluster.name,
        caption=f"as seen {when}; {votes}{fenced_by(cluster)}",
        verdict="not healthy" if problems else "healthy",
        tone="bad" if problems else "good",
        problems=tuple(problem.text for problem in problems),
        instances=tuple(instance.name for instance in cluster.instances),
        sites=sites(topology, cluster, machines, voter),
        links=tuple(link for instance in state.instances for link in _links(instance)),
        votes=quorum.device,
        levels=cluster.fencing.levels,
    )


def _machine(cluster: Cluster, node: Node, state: ClusterState) -> MachineBox:
    """Return the diagram's box for a node as observed: its condition, servers, VIPs, fencing device and links."""
    seen_node = state.node(node.name)
    note, tone = _condition(seen_node, watchdog=cluster.fencing.watchdog)
    if not note and state.coordinator == node.name:
        note = state.COORDINATOR
    copies = []
    for instance in cluster.instances:
        copy = state.instance(instance.name).copy(node.name)
        vips = tuple(
            VipTag(vip.name, vip.address, "standby" if vip.role == "standby" else "primary")
            for vip in state.vips
            if vip.instance == instance.name and node.name in vip.nodes
        )
        copies.append(
            CopyBox(instance.name, instance.port, ROLES.get(copy.role, "stopped"), _detail(copy), vips)
            if copy is not None
            else None
        )
    return MachineBox(
        node.name,
        str(node.address),
        tuple(copies),
        note,
        tone,
        _device(cluster, node, state),
        tag_networks(node, [link for link in seen_node.links if not is_explained(state, link)]),
    )


def _device(cluster: Cluster, node: Node, state: ClusterState) -> DeviceTag | None:
    """Return the label of the node's fencing device, noting which nodes monitor it; ``None`` without a device."""
    tag = device(cluster, node)
    observed = next((candidate for candidate in state.devices if candidate.node == node.name), None)
    if tag is None or observed is None:
        return tag
    if observed.nodes:
        return replace(tag, note=f"asked by {', '.join(observed.nodes)}")
    return (
        replace(tag, note="does not answer", tone="bad")
        if observed.silent
        else replace(tag, note="not monitored by any node")
    )


def _condition(node: NodeState, *, watchdog: bool) -> tuple[str, Tone]:
    """Return a node's worst abnormal condition ("" if none) and its tone; ``watchdog``: the node should have one."""
    conditions: tuple[tuple[bool, str], ...] = (
        (node.power == "off", "is off"),
        (node.unclean, "waits to be fenced"),
        (node.silent, "does not answer"),
        (not node.stack_running, "does not run the cluster"),
        (not node.online, "is not online"),
        (node.standby, "in standby"),
        (node.maintenance, "in maintenance"),
        (watchdog and node.watchdog not in {"armed", "unknown"}, f"watchdog {node.watchdog}"),
    )
    note = next((words for holds, words in conditions if holds), "")
    return note, "bad" if note else "plain"


def _detail(copy: Copy) -> str:
    parts = (
        f"timeline {copy.timeline}" if copy.timeline is not None else "",
        copy.lsn or "",
        copy.rank,
    )
    return " · ".join(part for part in parts if part)


def _links(instance: InstanceState) -> Iterator[ReplicationLink]:
    """Yield an arrow from the primary to each standby, labelled with its replication state and lag."""
    if instance.primary is None:
        return
    for copy in instance.copies:
        if copy.role == "standby" or copy.state == "streaming":
            kind: Kind = "broken"
            label = copy.state or "not streaming"
            if copy.state == "streaming":
                kind = next((name for name in get_args(Kind) if name == copy.sync_state), "async")
                label = kind + (f", {size(copy.lag_bytes)} behind" if copy.lag_bytes else "")
            if copy.node != instance.primary:
                yield ReplicationLink(instance.name, instance.primary, copy.node, kind, label)
