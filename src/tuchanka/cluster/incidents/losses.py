"""Says whether an incident has lost acknowledged commits. Without evidence for either answer, that is unknown."""

from collections.abc import Sequence
from typing import Literal, NamedTuple

from tuchanka.cluster.incidents.outages import LEAD_S, Outage
from tuchanka.node.events.log import MODES, NodeEvent
from tuchanka.topology.instance import Instance

MAY_GO_BACK = frozenset({"upgrade", "detach"})
"""The commands whose recorded changes can return to older data."""


class Loss(NamedTuple):
    """Whether acknowledged commits were lost, and the reason for that answer."""

    verdict: Literal["no", "unknown", "yes"]
    reason: str

    def describe(self, instance: str) -> str:
        """Return a notification's line that says whether the instance has lost acknowledged commits, and why."""
        words = {"no": "none was lost", "unknown": "unknown whether any were lost", "yes": "some were LOST"}
        return f"{instance}: {words[self.verdict]} ({self.reason})"


def judge_loss(instance: Instance, story: Sequence[NodeEvent], outages: Sequence[Outage], primaries: int) -> Loss:
    """Return whether an instance has lost acknowledged commits: the worst verdict of its promotions, with a reason.

    ``story`` are the events since the cluster was last healthy, and ``primaries`` is the number of its primaries now.
    """
    events = [event for event in story if event.instance in {"", instance.name}]
    instance_outages = [outage for outage in outages if outage.instance == instance.name]
    losses = [
        _judge_promotion(instance, event, events, instance_outages) for event in events if event.kind == "promoted"
    ]
    if primaries != 1:
        losses.insert(0, Loss("unknown", "there are two primaries" if primaries else "no primary answers"))
    losses.append(Loss("no", "the primary has not changed"))
    return min(losses, key=lambda loss: ("yes", "unknown", "no").index(loss.verdict))


def _judge_promotion(
    instance: Instance, promotion: NodeEvent, events: Sequence[NodeEvent], outages: Sequence[Outage]
) -> Loss:
    """Return whether a promotion has lost acknowledged commits (yes, no or unknown), with the evidence for that."""
    node, time = promotion.node, promotion.time
    outage = next((outage for outage in outages if outage.end and outage.began <= time <= outage.end.latest), None)
    if outage is None:
        return Loss("unknown", f"{node} was promoted, and no log shows that the earlier primary had ended")
    before = [event for event in events if event.time < time]
    modes = [event.kind for event in before if event.kind in MODES and event.node == outage.old]
    later = [event for event in events if event.time > time and event.node == outage.old]
    if cancelled := max((event.cancelled for event in later), default=0):
        what = f"the WAL of {cancelled} whose wait for {node} was cancelled"
        return Loss("yes", f"the restore of {outage.old} has saved {what}")
    if outage.old != node and (not instance.synchronous or modes[-1:] == ["running-alone"]):
        if commits := max((event.commits for event in later), default=0):
            return Loss("yes", f"the restore of {outage.old} has saved the WAL of {commits} that {node} lacks")
        return Loss("unknown", f"commits did not wait for {node}; 'tuchanka explain --since 1d' counts them")
    if doubt := _find_doubt(instance, promotion, before, outage):
        return Loss("unknown", doubt)
    return Loss("no", f"{node} is the primary again" if outage.old == node else f"commits had waited for {node}")


def _find_command(node: str, before: Sequence[NodeEvent], during: Sequence[NodeEvent]) -> str:
    """Return a sentence if a tuchanka command may have chosen the data that ``node`` was promoted with, else "".

    ``before`` are the events before the promotion, and ``during`` those of them within the outage. A command's mere
    start proves nothing: it may be refused.
    """
    if any(event.kind == "data-chosen" and event.node == node for event in before):
        return "a command has chosen the data; its output says what was given up"
    may_go_back = any(event.command in MAY_GO_BACK for event in before)
    if any(event.kind == "change" for event in (before if may_go_back else during)):
        return "a command was changing the cluster; its output says whether it has given any up"
    return ""


def _find_doubt(instance: Instance, promotion: NodeEvent, before: Sequence[NodeEvent], outage: Outage) -> str:
    """Return why a promotion may have lost commits despite synchronous replication; empty for a normal failover.

    ``before`` are the events before the promotion, and ``outage`` is the outage that it has ended.
    """
    node, during = promotion.node, [event for event in before if event.time >= outage.began]
    if command_reason := _find_command(node, before, during):
        return command_reason
    if any(event.kind == "restore" and event.node == node for event in during):
        return f"the data on {node} was replaced"
    if any(event.kind == "storage-failed" and event.node == node for event in before):
        return f"the storage of {node} had failed"
    if outage.old == node:
        return ""
    if promotion.time > outage.began + LEAD_S:
        return f"{node} was promoted late, possibly by hand"
    failed = {event.machine for event in before if event.role == "fault" or event.kind == "node-silent"}
    return "more than one node has failed" if not instance.is_pair and len(failed) > 1 else ""
