"""What the nodes of a cluster show: the script that asks, and how its answers become one state of the cluster. Pure.

PostgreSQL says what it is, etcd who holds the lease and who is a member, the machine which addresses it has.
"""

import base64
import contextlib
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import Any

from tuchanka.base.advice import advise
from tuchanka.base.findings import Finding
from tuchanka.base.quorum import QuorumState
from tuchanka.base.sections import MARK_TIMEOUT, TIMED_OUT, limited, read_sections, side_by_side
from tuchanka.base.sizes import size
from tuchanka.base.system_paths import PATHS
from tuchanka.base.waiting import paced
from tuchanka.cluster.open_changes import join_changes
from tuchanka.cluster.state import InstanceState, NodeState, VipState
from tuchanka.machines.base import PowerState
from tuchanka.node.links.settings import LinkState, parse_links
from tuchanka.node.postgres.psql import as_owner
from tuchanka.node.postgres.work_state import WorkState, read_running
from tuchanka.stacks.common import readiness
from tuchanka.stacks.common.copies import Answer, copies, find_base_backups, read_answers
from tuchanka.stacks.common.copies import sections as list_copy_sections
from tuchanka.stacks.patroni.api import as_keys, ask_api, describe_disagreement, read_api
from tuchanka.stacks.patroni.names import (
    AS_ETCD_CLIENT,
    CLIENT_PORT,
    ETCD,
    ETCD_CONFIG,
    NAMESPACE,
    PEER_PORT,
    STANDBY_DROP_IN,
    HasWitness,
    InstanceNames,
    endpoints,
    instances_on,
    units,
    voters,
)
from tuchanka.stacks.patroni.promotion import Race, read_race, value
from tuchanka.stacks.patroni.state import PatroniCopy, PatroniState
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology

ETCD_S = 2
WATCHDOG = "/dev/watchdog"
WRITTEN, FILLED = ("/run", PATHS.config, "/var/lib/etcd"), ("/run", "/var/lib/etcd")
"""Where Patroni and etcd write beside the data, and where they need room."""
QUOTA = 2 << 30
"""What etcd lets its store grow to, unless its configuration says so (``quota-backend-bytes``)."""
QUOTA_OF = f"sed -n 's/^ETCD_QUOTA_BACKEND_BYTES=[^0-9]*//p' {ETCD_CONFIG} | tr -dc '0-9\\n' | tail -n 1"
FILLING = 0.8
"""The share of the quota that raises an alarm: beyond the quota, etcd takes no writes, and failovers stop."""


@dataclass(frozen=True, slots=True)
class EtcdStatus:
    """What a member of etcd says: whether it leads, its store's size in bytes, and the alarms of all members."""

    leads: bool
    size: int = 0
    alarms: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class NodeReport:
    """What one node has shown.

    ``units`` maps a unit to ``active``, or to whether it starts on boot: ``enabled``, ``disabled``, or on an adopted
    node ``standby``. ``keys`` is what etcd has below ``NAMESPACE``, ``None`` if it doesn't answer. On adopted nodes,
    ``views`` maps an instance to the answer of Patroni's API, in place of ``keys``.

    ``etcds`` maps the address of each answering etcd member to its status; its store may grow to ``quota``
    bytes. ``leaderless``: a member reports that it has no leader.

    Only a thorough report has ``inspected`` (by instance), the findings about the node's directories (``places``),
    and the ``unwatched`` instances, whose Patroni requires a watchdog and can't open it.
    """

    power: PowerState
    silent: bool = False
    units: Mapping[str, str] = field(default_factory=dict)
    keys: Mapping[str, str] | None = None
    etcds: Mapping[str, EtcdStatus] = field(default_factory=dict)
    quota: int = QUOTA
    addresses: tuple[str, ...] = ()
    answers: Mapping[str, Answer] = field(default_factory=dict)
    inspected: Mapping[str, readiness.Inspected] = field(default_factory=dict)
    places: tuple[Finding, ...] = ()
    unwatched: frozenset[str] = frozenset()
    views: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    why_silent: str = ""
    work: tuple[WorkState, ...] = ()
    changes: str = ""
    links: tuple[LinkState, ...] = ()
    leaderless: bool = False
    is_api_late: bool = False

    def may_run(self, unit: str) -> bool:
        """Say whether a unit is active, or its state is unknown."""
        return self.silent or self.units.get(unit) == "active"


def report_script(topology: Topology, cluster: Cluster, node: str, *, thorough: bool = False) -> str:
    """Return the shell script that prints a node's report; a ``thorough`` one also shows if its copies are ready."""
    probes = _list_stack_probes(topology, cluster, node)
    sections = {name: f"{limited(ETCD_S + 1, command)}; {MARK_TIMEOUT}" for name, command in probes.items()}
    sections |= list_copy_sections(cluster, node)
    if thorough:
        sections |= _list_readiness_sections(topology, cluster, node)
    return ("" if cluster.found else AS_ETCD_CLIENT) + side_by_side(sections)


def _list_stack_probes(topology: Topology, cluster: Cluster, node: str) -> dict[str, str]:
    etcdctl = f"etcdctl --dial-timeout={paced(1):g}s --command-timeout={paced(ETCD_S):g}s --write-out=json"
    members = endpoints(topology, cluster)
    probes = {
        "units": "systemctl show --property=Id,ActiveState,UnitFileState,DropInPaths "
        + " ".join(units(topology, node)),
        "keys": f"{etcdctl} --endpoints={members} get --prefix {NAMESPACE}",
        # Given several members, etcdctl waits for each in turn, and prints nothing before the last has answered.
        **{f"etcds {url}": f"{etcdctl} --endpoints={url} endpoint status" for url in members.split(",") if url},
        "quota": QUOTA_OF,
        "addresses": "ip -4 -oneline address show",
    }
    if cluster.found:
        del probes["keys"]
    for instance in instances_on(cluster, node):
        if instance.found and instance.found.api:
            probes[f"api {instance.name}"] = ask_api(instance.found.api.format(cluster.node(node).address))
    return probes


def _list_readiness_sections(topology: Topology, cluster: Cluster, node: str) -> dict[str, str]:
    sections = {"places": readiness.places(["/run"] if cluster.found else WRITTEN, FILLED)}
    etcd_ports = (CLIENT_PORT, PEER_PORT) if node in voters(topology, cluster) else ()
    for instance in instances_on(cluster, node):
        names = InstanceNames(instance)
        sections |= readiness.sections(instance, (names.api_port, *etcd_ports))
        is_required = f"grep -qx '  mode: .required.' {names.config}"
        is_writable = f"{as_owner(instance.paths)} test -w {WATCHDOG}"
        sections[f"watchdog {instance.name}"] = f"{is_required} && ! {is_writable} && echo none"
    return sections


def read_report(text: str, power: PowerState = "on") -> NodeReport:
    """Parse the output of ``report_script``."""
    sections = read_sections(text)
    timed_out = {name.partition(" ")[0] for name, body in sections.items() if TIMED_OUT in body}
    views = {name.removeprefix("api "): read_api(body) for name, body in sections.items() if name.startswith("api ")}
    # Without systemd's answer, only Patroni's API shows whether the node runs the cluster.
    is_stack_unknown = not sections.get("units") and (not views or "api" in timed_out)
    statuses = [body for name, body in sections.items() if name.startswith("etcds")]
    quota = sections.get("quota", "")
    return NodeReport(
        power,
        silent=bool(timed_out & {"units", "addresses"}) or is_stack_unknown,
        leaderless=any("etcdserver: no leader" in status for status in statuses),
        views=views,
        is_api_late="api" in timed_out,
        units=_read_units(sections.get("units", "")),
        keys=read_keys(sections.get("keys", "")),
        etcds={address: status for text in statuses for address, status in read_statuses(text).items()},
        quota=int(quota) if quota.isdecimal() else QUOTA,
        addresses=tuple(re.findall(r"\binet ([0-9.]+)", sections.get("addresses", ""))),
        answers=read_answers(sections),
        links=parse_links(sections.get("links", "")),
        changes=sections.get("changes", ""),
        work=read_running(sections.get("work", "")),
        inspected=readiness.read_inspected(sections),
        places=tuple(readiness.read_places(sections.get("places", ""))),
        unwatched=frozenset(name.removeprefix("watchdog ") for name, body in sections.items() if body == "none"),
    )


def _read_units(text: str) -> dict[str, str]:
    """Return unit → ``active``, ``standby`` or its ``UnitFileState``, from the output of ``systemctl show``."""
    states = {}
    for block in text.split("\n\n"):
        unit = dict(line.split("=", 1) for line in block.splitlines() if "=" in line)
        if "Id" not in unit:
            continue
        if unit.get("ActiveState") == "active":
            states[unit["Id"]] = "active"
        elif STANDBY_DROP_IN in unit.get("DropInPaths", ""):
            states[unit["Id"]] = "standby"
        else:
            states[unit["Id"]] = unit.get("UnitFileState", "")
    return states


def read_keys(text: str) -> dict[str, str] | None:
    """Return key → value from the JSON of ``etcdctl get``; ``None`` if etcd did not answer."""
    try:
        answer = json.loads(text)
    except ValueError:
        return None
    if "header" not in answer:
        return None
    return {
        base64.b64decode(entry["key"]).decode(): base64.b64decode(entry.get("value", "")).decode()
        for entry in answer.get("kvs", ())
    }


def read_statuses(text: str) -> dict[str, EtcdStatus]:
    """Return address → that member's status, from ``etcdctl endpoint status``; empty without an answer."""
    with contextlib.suppress(ValueError, KeyError, TypeError):
        return {
            member["Endpoint"].rpartition(":")[0]: EtcdStatus(
                member["Status"]["header"]["member_id"] == member["Status"].get("leader"),
                member["Status"].get("dbSize", 0),
                frozenset(re.findall(r"alarm:([A-Z]+)", " ".join(member["Status"].get("errors", ())))),
            )
            for member in json.loads(text)
        }
    return {}


@dataclass(frozen=True, slots=True)
class EtcdView:
    """What all nodes together have seen of etcd.

    ``voters`` maps the machine of each configured member to its address. ``statuses`` has the addresses
    of the members that answer. ``keys`` is ``None`` if no node could read them, or if the nodes disagree.
    """

    voters: Mapping[str, str]
    statuses: Mapping[str, EtcdStatus]
    quota: int
    keys: Mapping[str, str] | None

    @property
    def alarms(self) -> list[str]:
        """The active alarms of all members, such as ``NOSPACE``; with any of them, etcd rejects writes."""
        return sorted({alarm for status in self.statuses.values() for alarm in status.alarms})

    def list_silent_members(self) -> tuple[str, ...]:
        """Return the machines whose member does not answer; none if no member answers, since that proves nothing."""
        return tuple(name for name, address in self.voters.items() if self.statuses and address not in self.statuses)

    def describe_fullness(self) -> str:
        """Say why etcd rejects writes, or soon will; empty if it has enough space."""
        if self.alarms:
            return f"etcd rejects writes (alarm {', '.join(self.alarms)}), so Patroni cannot promote a standby"
        largest = max((status.size for status in self.statuses.values()), default=0)
        if largest <= FILLING * self.quota:
            return ""
        return f"etcd uses {size(largest)} of its quota of {size(self.quota)}, beyond which Patroni cannot fail over"


def join_reports(topology: HasWitness, cluster: Cluster, reports: Mapping[str, NodeReport]) -> PatroniState:
    """Return the state of a cluster, given node → report for each of its nodes."""
    disagreement = _find_disagreement(cluster, reports)
    etcd = EtcdView(
        voters=voters(topology, cluster),
        statuses={address: status for report in reports.values() for address, status in report.etcds.items()},
        quota=min(report.quota for report in reports.values()),
        keys=None if disagreement else _choose_keys(cluster, reports),
    )
    races = [read_race(etcd.keys or {}, InstanceNames(instance)) for instance in cluster.instances]
    in_maintenance = all(race.paused for race in races)
    return PatroniState(
        name=cluster.name,
        nodes=tuple(_join_node(cluster, node.name, reports, etcd, in_maintenance) for node in cluster.nodes),
        quorum=_join_quorum(cluster, reports, etcd),
        instances=tuple(_join_instance(cluster, race, reports, etcd, in_maintenance) for race in races),
        vips=tuple(_join_vip(instance, reports) for instance in cluster.instances if instance.vips),
        coordinator=_name_etcd_leader(cluster, etcd),
        fencing=None,
        maintenance=in_maintenance,
        known=etcd.keys is not None,
        changes=join_changes(cluster.name, (report.changes for report in reports.values())),
        absent=etcd.list_silent_members(),
        unsynchronised=_list_unsynchronised(races) if etcd.keys else (),
        paused=tuple(race.names.instance.name for race in races if race.paused),
        unaware=_list_unaware_nodes(races),
        full=etcd.describe_fullness(),
        disagreement=disagreement,
        leaderless=any(report.leaderless for report in reports.values()),
    )


def find_incomplete(topology: HasWitness, cluster: Cluster, reports: Mapping[str, NodeReport]) -> Iterator[str]:
    """Yield the nodes whose report lacks an expected answer from the node itself, etcd, Patroni or PostgreSQL.

    A node that is cut off from etcd's majority is not expected to have read the DCS keys.
    """
    is_known = _choose_keys(cluster, reports) is not None
    members = {} if cluster.found else voters(topology, cluster)  # an adopted etcd may refuse us
    answering = {address for report in reports.values() for address in report.etcds}
    for name, report in reports.items():
        runs_etcd = report.units.get(ETCD) == "active" and members.get(name) in report.addresses
        lacks_status = runs_etcd and members[name] not in answering
        reaches_majority = 0 < len(members) < 2 * len(report.etcds)
        lacks_keys = not is_known and (report.is_api_late or reaches_majority)
        if report.silent or lacks_status or lacks_keys or readiness.has_late_server(report.answers, report.inspected):
            yield name


def _find_disagreement(cluster: Cluster, reports: Mapping[str, NodeReport]) -> str:
    """Say how the nodes' Patronis contradict each other about an instance; empty if they agree on all instances."""
    for instance in cluster.instances:
        views = {node: report.views.get(instance.name, {}) for node, report in reports.items()}
        if disagreement := describe_disagreement(views):
            return f"{instance.name}: {disagreement}"
    return ""


def _choose_keys(cluster: Cluster, reports: Mapping[str, NodeReport]) -> Mapping[str, str] | None:
    """Return the keys of the DCS as the first node has read them, by Patroni's API or from etcd; else ``None``."""
    keys: dict[str, str] = {}
    for instance in cluster.instances:
        if view := next(filter(None, (report.views.get(instance.name) for report in reports.values())), None):
            keys |= as_keys(view, InstanceNames(instance), cluster.node_names)
    return keys or next((report.keys for report in reports.values() if report.keys is not None), None)


def _name_etcd_leader(cluster: Cluster, etcd: EtcdView) -> str | None:
    """Return the name of etcd's leader, or a placeholder if only a successful read proves one; else ``None``."""
    for name, address in etcd.voters.items():
        if address in etcd.statuses and etcd.statuses[address].leads:
            return name
    if not etcd.voters:
        return cluster.found.dcs if cluster.found and etcd.keys else None
    have_all_answered = etcd.statuses.keys() >= {*etcd.voters.values()}
    if etcd.keys is not None and have_all_answered:
        return "another member of etcd"  # a read needs a leader, and members come and go
    return None


def _list_unsynchronised(races: Iterable[Race]) -> tuple[str, ...]:
    instances = (race.names.instance for race in races if not race.sync.get("sync_standby"))
    return tuple(instance.name for instance in instances if instance.synchronous)


def _list_unaware_nodes(races: Iterable[Race]) -> tuple[str, ...]:
    """Return the nodes whose Patroni has not yet noticed that its instance was paused or resumed."""
    return tuple(
        node
        for race in races
        for node, member in race.members.items()
        if member and race.paused != bool(member.get("pause"))
    )


def _join_node(
    cluster: Cluster, name: str, reports: Mapping[str, NodeReport], etcd: EtcdView, in_maintenance: bool
) -> NodeState:
    """Return a node's state. The node is online if it is in standby, or if the DCS lists it for all its instances."""
    report, instances = reports[name], instances_on(cluster, name)
    is_member = all(value(etcd.keys or {}, InstanceNames(instance), f"members/{name}") for instance in instances)
    # In standby, only the node's etcd runs, and goes on voting: see ``planned_work.put_in_standby``.
    other_units = {state for unit, state in report.units.items() if unit != ETCD}
    is_standby = (report.units.get(ETCD) == "active" and other_units == {"disabled"}) or "standby" in other_units
    runs_stack = {*report.units.values()} == {"active"} if report.units else any(report.views.values())
    # Patroni takes its base backups itself, so only the primary knows how far they are.
    answers = (peer.answers for peer in reports.values())
    return NodeState(
        name=name,
        site=cluster.node(name).site,
        power=report.power,
        stack_running=is_standby or runs_stack,
        online=is_standby or is_member,
        standby=is_standby,
        maintenance=in_maintenance,
        unclean=False,
        watchdog="unknown",
        silent=report.silent and report.power == "on",
        why_silent=report.why_silent,
        work=report.work or find_base_backups(answers, str(cluster.node(name).address)),
        links=report.links,
        stays_stopped=other_units == {"disabled"},
    )


def _join_quorum(cluster: Cluster, reports: Mapping[str, NodeReport], etcd: EtcdView) -> QuorumState:
    """Return etcd's quorum: a successful read proves it, and each member that answers counts as a vote."""
    is_quorate, expected, nodes = etcd.keys is not None, len(etcd.voters), {node.name for node in cluster.nodes}
    voting = {name for name, address in etcd.voters.items() if address in etcd.statuses}
    witness = next((name for name in etcd.voters if cluster.witness and name not in nodes), None)
    are_members_late = is_quorate and not etcd.statuses  # etcd has answered a read, so they are not down
    witness_votes = None if witness is None or are_members_late else witness in voting
    # An adopted member that is known only by a host name may run on any node.
    is_located = not cluster.found or all(name in nodes or re.fullmatch(r"[0-9.]+", name) for name in voting)
    voteless = tuple(
        name for name, report in reports.items() if is_located and voting.isdisjoint((name, *report.addresses))
    )
    return QuorumState(is_quorate, len(voting), expected, witness_votes, expected // 2 + 1, voteless=voteless)


def _join_vip(instance: Instance, reports: Mapping[str, NodeReport]) -> VipState:
    vip = instance.primary_vip
    holders = tuple(name for name in instance.nodes if str(vip.address) in reports[name].addresses)
    state = VipState(vip.name, str(vip.address), instance.name, "primary", holders)
    return readiness.with_reachability(state, {name: report.inspected for name, report in reports.items()})


def _join_instance(
    cluster: Cluster, race: Race, reports: Mapping[str, NodeReport], etcd: EtcdView, in_maintenance: bool
) -> InstanceState:
    """Return an instance's state: each copy's role in Patroni, what its server says, and the findings about it.

    ``race`` has the instance's keys in the DCS, and ``reports`` maps each node to its probe results.
    """
    instance, nodes = race.names.instance, race.names.instance.nodes
    leader = (etcd.keys or {}).get(race.names.leader_key)
    answers = {node: reports[node].answers.get(instance.name, {"silent": reports[node].silent}) for node in nodes}
    inspections = {node: inspection for node in nodes if (inspection := reports[node].inspected.get(instance.name))}
    server_facts, joined = copies(cluster, instance, answers, leader), []
    for node in nodes:
        role = _decide_role(race, node, reports[node], etcd)
        copy = PatroniCopy(role=role, doing=_get_patroni_state(race, node), **server_facts[node])
        findings = _check_copy(copy, race, reports[node], inspections, leader)
        if role == "standby":
            copy = replace(copy, outranked=race.passes_over(node))
            findings = chain(_check_election(copy, race, etcd, in_maintenance), findings)
        inspection = inspections.get(node, readiness.Inspected())
        pending, gauges = readiness.pending(inspection), inspection.hazards.gauges
        joined.append(replace(copy, found=tuple(findings), pending=pending, gauges=gauges))
    return InstanceState(
        instance.name,
        tuple(joined),
        pair=race.judge_pair(leader),
        doubts=readiness.list_unchecked(inspections),
        slots=readiness.list_slots(instance, leader, inspections),
    )


def _get_patroni_state(race: Race, node: str) -> str:
    return str(race.members.get(node, {}).get("state", ""))


def _decide_role(race: Race, node: str, report: NodeReport, etcd: EtcdView) -> str:
    """Return a copy's role in Patroni: the lease's holder is the primary, and any other running member a standby."""
    names, state = race.names, _get_patroni_state(race, node)
    if etcd.keys is None:
        may_run = report.may_run(names.patroni) or report.views.get(names.instance.name)
        return "unknown" if may_run else "stopped"
    if state and node == etcd.keys.get(names.leader_key):
        return "primary"
    return "standby" if state in {"running", "streaming", "in archive recovery"} else "stopped"


def _check_election(standby: PatroniCopy, race: Race, etcd: EtcdView, in_maintenance: bool) -> Iterator[Finding]:
    """Yield why Patroni would not promote a standby, as far as etcd shows that; it needs no thorough report."""
    if etcd.alarms:
        advice = advise("run {} to free space", "tuchanka", "restore", "CLUSTER")
        yield Finding("constraint", "can't be promoted: etcd rejects writes", *advice)
    if race.paused and not in_maintenance:  # the nodes report the maintenance of a whole cluster
        advice = advise("run {}", "tuchanka", "maintenance", "off", "CLUSTER")
        yield Finding("constraint", "is paused: Patroni does not fail over", *advice)
    yield from race.against(standby.node, standby.received)


def _check_copy(
    copy: PatroniCopy,
    race: Race,
    report: NodeReport,
    inspections: Mapping[str, readiness.Inspected],
    leader: str | None,
) -> Iterator[Finding]:
    """Yield the problems of a copy and its node that matter for a failover, such as a missing watchdog or drift.

    ``race`` has the instance's DCS keys, and ``inspections`` maps each node to its detailed probe results.
    """
    instance, nothing = race.names.instance, readiness.Inspected()
    inspection = inspections.get(copy.node, nothing)
    yield from report.places
    if copy.role == "standby" and instance.name in report.unwatched:
        advice = advise(f"check that {WATCHDOG} exists, then run {{}}", "systemctl", "restart", race.names.patroni)
        yield Finding("score", "can't be promoted: Patroni requires a watchdog, and can't open it", *advice)
    yield from readiness.check_server(copy, inspection.facts, inspections.get(leader or "", nothing).facts)
    if copy.role == "primary" and inspection.facts:
        yield from race.dropped(inspection.facts.slots)
    yield from readiness.check_durability(instance, inspection)
    yield from readiness.check_drift(instance, copy, leader, inspections)
    yield from readiness.check_machine(inspection, copy.node)
    yield from readiness.check_dependencies(copy.node, leader, inspections)
    yield from readiness.quote_last_error(copy, inspection, leader)
