"""Why a standby would not become the primary, in a failover or in a switchover. Pure."""

from collections.abc import Iterator

from tuchanka.base.advice import Advice, advise
from tuchanka.base.findings import Code, Finding
from tuchanka.base.quorum import QuorumState
from tuchanka.cluster.alarm_rules import ADVISORY
from tuchanka.cluster.state import ClusterState, Copy, InstanceState
from tuchanka.node.links.settings import is_cut_off
from tuchanka.node.postgres.identity import advise_on_other_server, describe_other_server

HARMLESS: frozenset[Code] = frozenset({"closed", *ADVISORY})
"""The findings that keep no copy from being promoted, nor from starting again."""
HARMLESS_IN_SWITCHOVER: frozenset[Code] = HARMLESS | {"query", "behind", "file", "certificate", "slot", "boot"}
"""A switchover waits for the end of these findings, or they do not concern it."""


def find_promotion_obstacles(
    state: ClusterState, instance_name: str, copy: Copy, *, planned: bool = False
) -> Iterator[Finding]:
    """Yield why a copy would not become the primary, the most basic reason first; nothing if it would.

    A ``planned`` promotion is a switchover, in which the primary's node keeps running.
    """
    instance = state.instance(instance_name)
    if obstacle := _check_streaming_standby(state, instance, copy):
        yield obstacle
    harmless = HARMLESS_IN_SWITCHOVER if planned else HARMLESS
    yield from (finding for finding in copy.found if finding.code not in harmless)
    if copy.role == "standby" and copy.passed_over:
        yield copy.passed_over
    if planned:
        return
    if state.maintenance and not state.node(copy.node).maintenance:
        advice = advise("run {} when the work is done", "tuchanka", "maintenance", "off", state.name)
        yield Finding("maintenance", "would not be promoted: the cluster is in maintenance", *advice)
    for complaint in state.complaints():
        if (complaint.code, complaint.instance) == ("unmanaged", instance.name):
            yield Finding("unmanaged", "would not be promoted: it is not managed", complaint.hint, complaint.remedy)
    yield from instance.doubts
    if copy.role == "standby" and copy.in_recovery and copy.unelectable:
        yield copy.unelectable
    if copy.role == "standby" and instance.pair and instance.pair.held_back == copy.node:
        says = f"would not be promoted: {instance.name} {instance.pair.says}"
        yield Finding("behind", says, *advise("see {}", "tuchanka", "status"))
    yield from _check_quorum_after_failover(state.quorum, instance.primary, copy.node)


def advise_on_divergence(node: str) -> Advice:
    """Return the advice for a standby that has WAL which its primary lacks."""
    template = "it may have the only copy of commits, which {} saves before it discards them"
    return advise(template, "tuchanka", "restore", node)


def _check_streaming_standby(state: ClusterState, instance: InstanceState, copy: Copy) -> Finding | None:
    """Return the first reason, if any, why a copy is not known to be a streaming standby on a working node."""
    node = state.node(copy.node)
    failures = node.lasting.get(instance.name)
    if copy.role == "unknown" or (instance.is_streaming_unknown(copy) and failures is None):
        says = "does not answer" if copy.silent else "can't be assessed: the primary or the cluster does not answer"
        return Finding("unknown", says, "check the load on the nodes, then repeat the command")
    restore = advise("run {} to bring it back", "tuchanka", "restore", copy.node)
    read_logs = advise("run {} for the cause", "tuchanka", "logs", copy.node)
    stop_other_server = Advice(advise_on_other_server(instance.name, copy.other_server))
    lacks_stream = instance.primary is not None and copy.state != "streaming"
    candidates = (
        (node.power == "off", "is off", restore),
        (node.silent, "does not answer", Advice(f"look at {copy.node}")),
        (copy.other_server, describe_other_server(copy.other_server), stop_other_server),
        (copy.diverged, copy.diverged, advise_on_divergence(copy.node)),
        (not node.stack_running or not node.online, "does not run the cluster", restore),
        (node.standby, "is in standby", advise("{}", "tuchanka", "unstandby", copy.node)),
        (node.maintenance, "is in maintenance", Advice("end it")),
        (is_cut_off(node.links), "has lost the client network", Advice("repair that link")),
        (copy.role != "standby", f"is {copy.role}", restore),
        (failures is not None, f"has failed ({failures})", restore),
        (copy.in_recovery is None, copy.refused or "does not answer", read_logs),
        (copy.in_recovery is False, "accepts writes, although the cluster manager considers it a standby", restore),
        (lacks_stream, f"is not streaming ({copy.state or 'not connected'})", restore),
    )
    return next((Finding("node", says, *advice) for applies, says, advice in candidates if applies), None)


def _check_quorum_after_failover(quorum: QuorumState, primary: str | None, standby: str) -> Iterator[Finding]:
    """Yield a finding if a quorate cluster would leave the standby without quorum once the primary's node is lost."""
    if not quorum.quorate:
        return
    if quorum.expected and not quorum.votes:
        yield Finding("unknown", "can't be assessed: no voter has answered", "repeat the command")
        return
    lost_votes = 0 if primary in quorum.voteless else 1
    if standby in quorum.without:  # the quorum device does not vote for that node
        lost_votes += 1
    if quorum.tie_breaker not in {None, primary}:  # the surviving side wins a tie
        lost_votes -= 1
    if not quorum.spares(lost_votes):
        says = "would have no quorum without the primary's node"
        yield Finding("quorum", says, "start the missing nodes or the witness")
