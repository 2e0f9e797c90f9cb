"""The first findings of a cluster: the instances to which clients cannot write, each with its cause. Pure."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from tuchanka.base.findings import Code, Finding, name_copy
from tuchanka.cluster.state import ClusterState, Copy, InstanceState
from tuchanka.node.links.settings import lacks_clients
from tuchanka.topology.types import Cluster

CHANGE_CODES: Mapping[str, Code] = {
    "running": "change-running",
    "unfinished": "change-unfinished",
    "waiting": "change-waiting",
}
"""The state of an open change → the code of its finding."""
BLOCKERS = ("node-pending", "no-quorum", "fencing-blocked", "node-unclean", "maintenance", "unmanaged", "etcd-full")
"""The codes of what keeps a cluster from starting anything. In each of these lists, the likeliest cause is first."""
OF_PRIMARY = (
    *("cluster-stopped", "state-unknown", *BLOCKERS, "other-server", "copy-silent", "wrong-role", "constraint"),
    *("awaits-nodes", "alone", "behind", "pair-waiting", "resource-failed", "needs-administrator", "no-coordinator"),
    *("node-off", "node-silent", "node-stopped", "node-standby", "node-offline"),
)
OF_VIP = (*BLOCKERS, "constraint", "resource-failed")
OF_COMMITS = ("commits", "pair-waiting", "read-only")


def find_stopped_writes(state: ClusterState, cluster: Cluster, findings: Sequence[Finding]) -> Iterator[Finding]:
    """Yield a finding for each instance whose writes are down, or may be. Its text ends with that of its cause."""
    if not findings or all(node.silent for node in state.nodes):
        return
    for instance in state.instances:
        others = {other.name for other in state.instances} - {instance.name}
        relevant = [finding for finding in findings if (finding.instance or finding.subject) not in others]
        has_proxy = bool(cluster.instance(instance.name).proxy)
        if stopped := _judge_instance(state, instance, relevant, has_proxy=has_proxy):
            yield replace(stopped, is_advisory=True)


def _judge_instance(
    state: ClusterState, instance: InstanceState, findings: Sequence[Finding], *, has_proxy: bool
) -> Finding | None:
    """Return a finding if writes to the instance are or may be down; ``None`` if they work, or can't be judged.

    Its cause is chosen from the cluster's other ``findings``. With ``has_proxy``, clients may bypass a faulty VIP.
    """
    copies = instance.copies
    if any(change.has_control for change in state.changes):
        if any(copy.other_server for copy in copies):  # that may be the server of the new version
            return None
        findings = [finding for finding in findings if finding.code in CHANGE_CODES.values()]
    serving = [copy for copy in copies if _accepts_writes(copy)]
    if not serving:
        return _judge_without_primary(state, instance, findings)
    if len(serving) > 1 or serving[0].role != "primary":  # no one knows which addresses such a server has
        return None
    return _judge_with_primary(state, instance, serving[0], findings, has_proxy=has_proxy)


def _judge_with_primary(
    state: ClusterState, instance: InstanceState, primary: Copy, findings: Sequence[Finding], *, has_proxy: bool
) -> Finding | None:
    """Return a finding if clients cannot reach an instance's only primary, or if that primary refuses commits."""
    name = instance.name
    if lacks_clients(state.node(primary.node).links):
        cause = _find_cause(findings, ("client-network-down", "link-down"), {state.name, primary.node})
        return _report_stopped_writes(name, f", because {primary.node} has lost the client network", cause)
    if symptom := _judge_vip(state, name, primary.node):
        return _report_stopped_writes(name, symptom, _find_cause(findings, OF_VIP), only_vip=has_proxy)
    for vip in (vip for vip in state.vips if (vip.instance, vip.role) == (name, "proxy")):
        if not (vip.nodes or state.is_vip_unknown(vip)):
            symptom = f", because the proxies' VIP {vip.address} is not started"
            return _report_stopped_writes(name, symptom, _find_cause(findings, OF_VIP), only_vip=True)
    if _refuses_commits(instance, primary):
        cause = _find_cause(findings, OF_COMMITS, {name_copy(name, copy.node) for copy in instance.copies})
        return _report_stopped_writes(name, "", cause)
    return None


def _accepts_writes(copy: Copy) -> bool:
    """Say whether a copy accepts writes. A primary that refuses our login still serves the sessions that it has."""
    return copy.in_recovery is False or (copy.role == "primary" and bool(copy.refused) and not copy.other_server)


def _refuses_commits(instance: InstanceState, primary: Copy) -> bool:
    """Say whether the primary's commits wait for a standby, or all its databases are read-only."""
    pair = instance.pair
    if pair and pair.is_unhealthy and (pair.mode == "waiting" or (pair.blocked and pair.mode != "alone")):
        return True
    # The probe's database is not that of the clients.
    return any(finding.code in OF_COMMITS and not finding.is_limited_to_database for finding in primary.found)


def _judge_without_primary(
    state: ClusterState, instance: InstanceState, findings: Sequence[Finding]
) -> Finding | None:
    """Return the finding for an instance on which no server was seen to accept writes, unless one probably does."""
    name = instance.name
    holder = state.node(instance.primary) if instance.primary else None
    if holder and holder.silent and holder.online and not holder.unclean:  # the cluster vouches for that node
        return None
    if not instance.is_primary_unknown:
        symptom = ", because no primary accepts them" if state.running else ""
        return _report_stopped_writes(name, symptom, _find_cause(findings, OF_PRIMARY))
    mute = " and ".join(copy.node for copy in instance.copies if copy.may_be_primary or copy.node == instance.primary)
    says = f"writes to {name} may be down: no server that answers is a primary, and there is no answer from {mute}"
    return Finding("writes-unknown", says, subject=name)


def _judge_vip(state: ClusterState, instance: str, primary: str) -> str:
    """Return a clause that says why the instance's VIP does not lead to its primary; empty if it does."""
    for vip in (vip for vip in state.vips if (vip.instance, vip.role) == (instance, "primary")):
        if primary not in vip.nodes and not state.is_vip_unknown(vip):
            place = f"is on {vip.nodes[0]}" if vip.nodes else "is not started"
            return f", because the VIP {vip.address} {place}, and the primary is on {primary}"
        peers = (state.node(name) for name in vip.unreachable_from)
        if peer := next((peer for peer in peers if peer.online and not lacks_clients(peer.links)), None):
            return f" as far as {peer.name} can tell, because it can't reach the VIP {vip.address} on {primary}"
    return ""


def _find_cause(findings: Sequence[Finding], codes: Sequence[str], subjects: Collection[str] = ()) -> Finding | None:
    """Return the likeliest cause: the finding whose code is first in ``codes``, else an unfinished operation's.

    ``subjects``, if given, limit the former. Return ``None`` if there is neither.
    """
    relevant = [finding for finding in findings if not subjects or finding.subject in subjects]
    causes = [finding for code in codes for finding in relevant if finding.code == code]
    causes += [finding for code in CHANGE_CODES.values() for finding in findings if finding.code == code]
    return next(iter(causes), None)


def _report_stopped_writes(instance: str, symptom: str, cause: Finding | None, *, only_vip: bool = False) -> Finding:
    """Return the finding ``writes-down`` with its cause's advice; a ``symptom`` is a clause with "because"."""
    way = " through its VIP" if only_vip else ""
    says = f"writes to {instance}{way} are DOWN{symptom}"
    if cause is None:
        return Finding("writes-down", says, subject=instance)
    says += f"; {cause.says}" if symptom else f", because {cause.says}"
    return Finding("writes-down", says, cause.hint, cause.remedy, subject=instance, cause=cause)
