"""The lines of the live views: the nodes' events, and the findings that come and go between two looks. Pure.

The findings cover what no node can record, such as a machine without power or a cluster in maintenance.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from tuchanka.base.findings import Finding
from tuchanka.cluster.state import ClusterState
from tuchanka.node.events.log import NodeEvent

Tone = Literal["good", "bad", "plain"]
GOOD_KINDS = frozenset({"writable", "synchronous", "rejoined"})
OF_MACHINES = frozenset({"node-off", "node-silent", "node-standby", "maintenance", "service"})
"""The codes of the findings whose end gets a line, because no event tells of it."""


@dataclass(frozen=True, slots=True)
class Change:
    """One line about a cluster; ``tone`` says whether it is good or bad news."""

    cluster: str
    text: str
    tone: Tone


def choose_tone(event: NodeEvent) -> Tone:
    """Return ``bad`` for a fault, ``good`` for an event of recovery, and otherwise ``plain``."""
    if event.role == "fault":
        return "bad"
    return "good" if event.kind in GOOD_KINDS else "plain"


def describe_event(cluster: str, event: NodeEvent) -> Change:
    """Return an event as a line that names the node which has recorded it."""
    return Change(cluster, f"on {event.node}: {event.text}", choose_tone(event))


def compare_findings(cluster: str, before: Sequence[Finding], after: Sequence[Finding]) -> list[Change]:
    """Return the live view's lines for what has changed between two lists of a cluster's findings.

    A line reports each new finding, each ended one with a code in ``OF_MACHINES``, and the return to health. A
    finding in which only numbers have changed is not new.
    """
    remaining = {(finding.code, finding.subject) for finding in after}
    gone = [finding for finding in before if (finding.code, finding.subject) not in remaining]
    known = {*map(_identify_finding, before)}
    changes = [
        Change(cluster, f"no longer reported: {finding.says}", "plain")
        for finding in gone
        if finding.code in OF_MACHINES
    ]
    changes += (Change(cluster, finding.says, "bad") for finding in after if _identify_finding(finding) not in known)
    if before and not after:
        changes.append(Change(cluster, "healthy again", "good"))
    return changes


def _identify_finding(finding: Finding) -> tuple[str, str, str]:
    """Return what stays the same while only the numbers in a finding change."""
    return finding.code, finding.subject, re.sub(r"[\d.]+ ?\w*", "", finding.says)


def compare_primaries(before: ClusterState, after: ClusterState) -> list[Change]:
    """Return a line for each instance whose primary has changed. An adopted cluster has no event of that."""
    return [
        Change(
            after.name,
            f"the primary of {new.name}: {old.primary or 'none'} → {new.primary or 'none'}",
            "good" if new.primary else "bad",
        )
        for old, new in zip(before.instances, after.instances, strict=True)
        if old.primary != new.primary and not after.unreached
    ]
