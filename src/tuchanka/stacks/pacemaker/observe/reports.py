"""What the nodes of a cluster report, read and joined to one state of it. Pure."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace

from tuchanka.base.quorum import QuorumState
from tuchanka.base.sections import read_sections
from tuchanka.cluster.open_changes import join_changes
from tuchanka.cluster.rejoin_reports import correct_report
from tuchanka.cluster.state import DeviceState, InstanceState, PairState, VipState
from tuchanka.machines.base import PowerState, WatchdogState
from tuchanka.node.crm import CrmView, device_resource, parse, read_quorum
from tuchanka.node.links.settings import LinkState, parse_links
from tuchanka.node.postgres.work_state import WorkState, read_running
from tuchanka.node.rejoin.report import RejoinReport, parse_report
from tuchanka.postgres.tls import listen_addresses
from tuchanka.stacks.common.copies import Answer, copies, read_answers
from tuchanka.stacks.common.readiness import (
    check_drift,
    check_durability,
    has_late_server,
    list_slots,
    list_unchecked,
    pending,
    with_reachability,
)
from tuchanka.stacks.pacemaker.observe.evidence import recent_fencings
from tuchanka.stacks.pacemaker.observe.pairs import KeeperReport, judge_pair, read_keepers
from tuchanka.stacks.pacemaker.observe.readiness import Inspected, findings, read_constraints, read_inspected
from tuchanka.stacks.pacemaker.observe.state import Constraint, PacemakerCopy, PacemakerNode, PacemakerState
from tuchanka.topology.failover import FencingDevice
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

ROLES = dict.fromkeys(("Promoted", "Master"), "primary")
ROLES |= dict.fromkeys(("Unpromoted", "Slave", "Promoting"), "standby")
CONNECTED = re.compile(r"^State:\s+Connected$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class NodeReport:
    """What one node showed.

    ``sql`` maps an instance to PostgreSQL's own answer, ``inspected`` to what a thorough look found.

    ``silent``: it is on and said nothing in time, so what it runs isn't known. ``written``: where the cluster doesn't
    run, when WAL was last written, in seconds since 1970.
    """

    power: PowerState
    watchdog: WatchdogState
    silent: bool = False
    stack_running: bool = False
    crm: CrmView | None = None
    quorum: str = ""
    qdevice: str = ""
    fencing: str = ""
    sql: dict[str, Answer] = field(default_factory=dict)
    inspected: dict[str, Inspected] = field(default_factory=dict)
    constraints: tuple[Constraint, ...] = ()
    written: int = 0
    why_silent: str = ""
    work: tuple[WorkState, ...] = ()
    keepers: dict[str, KeeperReport] = field(default_factory=dict)
    unprotected: tuple[str, ...] = ()
    rejoin: str = ""
    changes: str = ""
    links: tuple[LinkState, ...] = ()
    rings: str = ""
    stays_stopped: bool = False


def read_report(
    text: str, power: PowerState = "on", watchdog: WatchdogState = "unknown", names: Mapping[str, str] | None = None
) -> NodeReport:
    """Parse the output of a node's status script; ``power`` and ``watchdog`` are what the machine's provider knows.

    ``names`` maps Pacemaker's names for the nodes to the topology's.
    """
    sections = read_sections(text)
    return NodeReport(
        power,
        _watchdog(sections) if watchdog == "unknown" else watchdog,
        silent=len(sections.get("stack", "").split()) < 2,
        stack_running=sections.get("stack", "").split() == ["active", "active"],
        crm=parse(sections.get("crm", ""), names),
        quorum=sections.get("quorum", ""),
        qdevice=sections.get("qdevice", ""),
        fencing=sections.get("fencing", ""),
        sql=read_answers(sections),
        work=read_running(sections.get("work", "")),
        rejoin=sections.get("rejoin", ""),
        links=parse_links(sections.get("links", "")),
        rings=sections.get("rings", ""),
        stays_stopped=sections.get("boot") == "disabled",
        changes=sections.get("changes", ""),
        inspected=read_inspected(sections),
        keepers=read_keepers(sections),
        unprotected=tuple(sections.get("unprotected", "").split()),
        constraints=read_constraints(sections.get("constraints", "")),
        written=int(last_write) if (last_write := sections.get("written", "")).isdecimal() else 0,
    )


def _watchdog(sections: dict[str, str]) -> WatchdogState:
    """Return the watchdog's state from the output of ``systemctl is-active sbd``: sbd runs only with an armed one."""
    sbd_state = sections.get("sbd", "")
    return ("armed" if sbd_state == "active" else "disarmed") if sbd_state else "unknown"


def join_reports(cluster: Cluster, looks: dict[str, NodeReport]) -> PacemakerState:
    """Combine node → status report into the cluster's state; crm_mon's view is from a node with quorum, if any."""
    views = [report.crm for report in looks.values() if report.crm]
    view = next((view for view in views if view.with_quorum), views[0] if views else CrmView())
    # A node that runs nothing has the constraints of when it did.
    constraints = next((report.constraints for report in looks.values() if report.crm and report.constraints), ())
    constraints = tuple(
        replace(constraint, node=cluster.node_names.get(constraint.node, constraint.node))
        for constraint in constraints
    )
    instances = tuple(_instance(cluster, instance, looks, view, constraints) for instance in cluster.instances)
    nodes = tuple(_node(cluster, node.name, looks[node.name], view, instances) for node in cluster.nodes)
    tie_breaker = cluster.found.tie_breaker if cluster.found and len(nodes) % 2 == 0 else None
    decides = next((node.name for node in nodes if node.name == tie_breaker and node.online), None)
    vips = (
        VipState(
            vip.name,
            str(vip.address),
            instance.name,
            {instance.primary_vip: "primary", instance.proxy_vip: "proxy"}.get(vip, "standby"),
            tuple(node.name for node in nodes if (vip.resource or f"{vip.name}-vip", node.name) in view.roles),
        )
        for instance in cluster.instances
        for vip in instance.vips
    )
    return PacemakerState(
        name=cluster.name,
        nodes=nodes,
        quorum=replace(_quorum(cluster, list(looks.values())), tie_breaker=decides),
        instances=instances,
        vips=tuple(
            with_reachability(vip, {name: report.inspected for name, report in looks.items()}) for vip in vips
        ),
        coordinator=view.coordinator,
        fencing=view.fencing,
        maintenance=view.maintenance,
        known=bool(views),
        devices=tuple(_device(device, view) for device in cluster.fencing.devices),
        fenced=recent_fencings(_in_our_names(report.fencing, cluster) for report in looks.values()),
        constraints=constraints,
        unprotected=tuple(sorted({name for report in looks.values() for name in report.unprotected})),
        last_write=max(report.written for report in looks.values()) or None,
        changes=join_changes(cluster.name, (report.changes for report in looks.values())),
        reaches_witness=any(report.stack_running and CONNECTED.search(report.qdevice) for report in looks.values()),
        unmanaged=() if view.maintenance else tuple(sorted(view.unmanaged)),
    )


def find_incomplete(cluster: Cluster, reports: dict[str, NodeReport]) -> Iterator[str]:
    """Yield the nodes whose status report is missing or has timeouts, unless a quorate partition will fence them."""
    state = join_reports(cluster, reports)
    members = {node.name for node in state.nodes if node.online and not node.unclean}
    answering = {name for name in members if reports[name].stack_running}
    for name, report in reports.items():
        if state.quorum.quorate and state.node(name).unclean:
            continue
        lacks_view = report.stack_running and report.crm is None
        if report.silent or lacks_view or has_late_server(report.sql, report.inspected):
            yield name
        logins = (login for inspection in report.inspected.values() for login in inspection.logins.items())
        if name in members and any(peer in answering and "timeout" in error for peer, error in logins):
            yield name


def _in_our_names(journal: str, cluster: Cluster) -> str:
    names = cluster.node_names
    return re.sub(r"[\w.-]+", lambda word: names.get(word[0], word[0]), journal) if names else journal


def _device(device: FencingDevice, view: CrmView) -> DeviceState:
    """Return a fencing device's state in crm_mon's ``view``: where it runs, and whether it has failed.

    It is ``askable`` if a node other than its target is online.
    """
    node, name = device.node, device.resource or device_resource(device.node)
    # A device is started by asking it: a start that goes on has no answer yet, whatever role Pacemaker shows.
    # One whose monitor fails stays started.
    running = tuple(
        on
        for (started, on), role in view.roles.items()
        if (started, role) == (name, "Started") and (started, on) not in {*view.starting, *view.fail_counts}
    )
    failed = any(failing == name for (failing, _) in view.fail_counts)
    askable = any(member.online for other, member in view.nodes.items() if other != node)
    return DeviceState(node, name, running, failed, askable)


def add_rings(cluster: Cluster, links: tuple[LinkState, ...], rings: str) -> tuple[LinkState, ...]:
    """Return a node's network ``links``, each with the peers that Corosync reaches only by another link.

    ``rings`` is the output of ``corosync-cfgtool -s``. A link is known by its address, because an administrator may
    have removed or renumbered Corosync's links.
    """
    connected = {
        address: {*map(int, re.findall(r"(\d+):\s+connected", ring))}
        for ring in rings.split("LINK ID")
        for address in re.findall(r"addr\s*= (\S+)", ring)
    }
    members = [node for node in cluster.nodes if any(node.number in ring for ring in connected.values())]
    return tuple(
        replace(
            link,
            unjoined=tuple(member.name for member in members if member.number not in connected.get(link.address, ())),
        )
        for link in links
    )


def _node(
    cluster: Cluster, name: str, look: NodeReport, view: CrmView, instances: tuple[InstanceState, ...]
) -> PacemakerNode:
    serving = {state.name: state.writable_primary for state in instances if state.copy(name)}
    primaries = {instance: copy.node if copy else "" for instance, copy in serving.items()}
    member, rejoin = view.nodes.get(name), correct_report(parse_report(look.rejoin), name, primaries)
    if look.stays_stopped and not rejoin.needs_administrator:  # the command has ended the rejoin, and left its report
        rejoin = RejoinReport()
    names = {instance.resource: instance.name for instance in cluster.instances}
    return PacemakerNode(
        name=name,
        site=cluster.node(name).site,
        power=look.power,
        silent=look.silent,
        why_silent=look.why_silent,
        work=look.work,
        links=add_rings(cluster, look.links, look.rings),
        rejoin=rejoin.text,
        needs_administrator=rejoin.needs_administrator,
        rejoin_state=rejoin.state,
        rejoin_remedy=rejoin.remedy,
        stack_running=look.stack_running,
        stays_stopped=look.stays_stopped,
        is_pending=bool(member and member.pending) and not (look.stack_running or look.silent or look.power == "off"),
        online=bool(member and member.online),
        standby=bool(member and member.standby),
        maintenance=bool(member and member.maintenance),
        unclean=bool(member and member.unclean),
        watchdog=look.watchdog,
        fail_counts={
            names.get(what, what): count for (what, node), count in view.fail_counts.items() if node == name
        },
        fail_reasons={names.get(what, what): why for (what, node), why in view.fail_reasons.items() if node == name},
        overcome=frozenset(names.get(what, what) for (what, node) in view.overcome if node == name),
    )


def _quorum(cluster: Cluster, looks: list[NodeReport]) -> QuorumState:
    """Return the cluster's quorum from the nodes' reports ``looks``, preferring that of a quorate node.

    If corosync-quorumtool has timed out on a node where crm_mon shows quorum, the votes are derived from crm_mon.
    """
    texts = [look.quorum for look in looks if look.quorum]
    text = next((text for text in texts if re.search(r"^Quorate:\s+Yes", text, re.MULTILINE)), "".join(texts[:1]))
    read = read_quorum(text, witness=cluster.witness, nodes=[node.name for node in cluster.nodes])
    late = next((look.crm for look in looks if not look.quorum and look.crm and look.crm.with_quorum), None)
    if read.quorate or late is None:
        return read
    expected = len(cluster.nodes) + cluster.witness_votes
    votes = sum(node.online for node in late.nodes.values()) + cluster.witness_votes
    return QuorumState(quorate=True, votes=votes, expected=expected, device=None, needed=expected // 2 + 1)


def _find_role(resource: str, node: str, look: NodeReport, view: CrmView) -> str:
    """Return a copy's role. It is stopped only according to a partition with quorum, or to its own node."""
    if role := ROLES.get(view.roles.get((resource, node), "")):
        return role
    if view.with_quorum or look.crm:
        return "stopped"
    return "unknown" if look.silent or look.stack_running else "stopped"


def _drop_guess(
    pair: PairState | None, instance: InstanceState, looks: Mapping[str, NodeReport], view: CrmView
) -> PairState | None:
    """Return the status of a synchronous ``pair``; ``None`` if it only seems to wait because a probe got no answer.

    ``looks`` has each node's status report, and ``view`` is crm_mon's.
    """
    if pair is None or pair.blocked or pair.mode == "alone":
        return pair
    if instance.primary:
        return None if any(map(instance.is_streaming_unknown, instance.copies)) else pair
    gone = {name for name, node in view.nodes.items() if not node.online and name in looks and looks[name].silent}
    return None if any(copy.role == "unknown" and copy.node not in gone for copy in instance.copies) else pair


def _instance(
    cluster: Cluster,
    instance: Instance,
    looks: dict[str, NodeReport],
    view: CrmView,
    constraints: tuple[Constraint, ...],
) -> InstanceState:
    """Return an instance's state: each copy's role, replication and findings, and the state of its pair and slots.

    ``looks`` has each node's status report, ``view`` is crm_mon's, and ``constraints`` are leftover bans and moves.
    """
    answers = {name: looks[name].sql.get(instance.name, {"silent": looks[name].silent}) for name in instance.nodes}
    replication = copies(cluster, instance, answers)
    plain_copies = tuple(
        PacemakerCopy(
            role=_find_role(instance.resource, name, looks[name], view),
            score=view.scores.get((instance.resource, name)),
            data_status=view.data_status.get((instance.resource, name), ""),
            **replication[name],
        )
        for name in instance.nodes
    )
    state = InstanceState(instance.name, plain_copies)
    inspected = {
        name: inspection for name in instance.nodes if (inspection := looks[name].inspected.get(instance.name))
    }
    listens = {name: listen_addresses(instance, cluster.node(name)) for name in instance.nodes}
    keepers = {name: keeper for name in instance.nodes if (keeper := looks[name].keepers.get(instance.name))}
    state = replace(state, pair=_drop_guess(judge_pair(state, keepers), state, looks, view))
    return replace(
        state,
        doubts=list_unchecked(inspected),
        slots=list_slots(instance, state.primary, inspected),
        copies=tuple(
            replace(
                copy,
                found=(
                    *findings(state, copy, inspected, constraints, instance.found, listens[copy.node]),
                    *check_durability(instance, inspected.get(copy.node)),
                    *check_drift(instance, copy, state.primary, inspected),
                ),
                pending=pending(inspected.get(copy.node)),
                gauges=inspected.get(copy.node, Inspected()).hazards.gauges,
            )
            for copy in plain_copies
        ),
    )
