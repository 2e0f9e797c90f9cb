"""The nodes as their latest answers show them: role, timeline and lag. Pure; for the report and the live page."""

from collections.abc import Iterable
from dataclasses import dataclass

from tuchanka.base.sizes import size
from tuchanka.measure.events.kinds import RoleProbe
from tuchanka.ui.report.wording import NONE, clean

RECENT_S = 0.3
"""A primary whose latest answer is so much older than another primary's may have stopped in between."""
NODES_HEAD = ("node", "role", "timeline", "lag")


@dataclass(frozen=True, slots=True)
class NodeRow:
    """One node. ``lag`` is the WAL that a standby has not received; ``rival`` marks one of several primaries."""

    name: str
    role: str
    timeline: str
    lag: str
    rival: bool

    @property
    def cells(self) -> tuple[str, str, str, str]:
        """The row below ``NODES_HEAD``."""
        return self.name, self.role, self.timeline, self.lag


def node_rows(probes: Iterable[RoleProbe]) -> list[NodeRow]:
    """Return a row for each node of one instance, by its latest answer."""
    latest = {probe.node: probe for probe in sorted(probes, key=lambda probe: probe.due)}
    primaries = [probe for probe in latest.values() if probe.role == "primary"]
    newest = max((probe.due for probe in primaries), default=0.0)
    primaries = [probe for probe in primaries if newest - probe.due < RECENT_S]
    written = primaries[0].lsn if len(primaries) == 1 else None
    rows = []
    for name, probe in sorted(latest.items()):
        lag = NONE
        if probe.role == "standby" and written is not None and probe.lsn is not None:
            lag = size(max(0, written - probe.lsn))
        rival = probe in primaries and len(primaries) > 1
        rows.append(NodeRow(clean(name), probe.role, str(probe.timeline or NONE), lag, rival))
    return rows
