"""Merges the events of a cluster's nodes, and finds the times without a primary in them."""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from tuchanka.node.events.log import NodeEvent

ENDS_SERVER = frozenset({"crash", "hang", "stopped", "node-down", "withdrawn", "fenced"})
MAY_END_SERVER = frozenset(
    {"disk-full", "storage-failed", "quorum-lost", "node-lost", "node-silent", "resource-failed", "out-of-processes"}
)
SAME_S, COMMAND_S = 0.5, 5.0
LEAD_S = 120.0
"""An event that may end a server is the start of an outage if the next primary opens within this time."""


@dataclass(frozen=True, slots=True)
class Outage:
    """From the first sign that an instance's primary had ended until a primary accepted writes, if one has."""

    instance: str
    began: float
    ended: float | None

    def describe(self) -> str:
        """Return a sentence with the duration."""
        if self.ended is None:
            return f"{self.instance} has had no primary since then, as far as these logs show"
        return f"{self.instance} had no primary for about {format_duration(self.ended - self.began)}"


def format_duration(seconds: float) -> str:
    """Return a duration of at least a second, in the unit that suits it."""
    if seconds < 120:
        return f"{max(seconds, 1):.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 7200 else f"{seconds / 3600:.1f} h"


def merge_events(events: Iterable[NodeEvent]) -> list[NodeEvent]:
    """Sort events by time, and keep one of those that several nodes, or a log and a journal, have recorded."""
    merged, last = [], dict[tuple[str, str], float]()
    for event in sorted(events):
        key = ("" if event.kind.startswith("command") else event.machine, event.text)
        if key not in last or event.time > last[key] + (COMMAND_S if event.kind == "command-ended" else SAME_S):
            merged.append(event)
        last[key] = event.time
    return merged


def _date_losses(events: Iterable[NodeEvent]) -> Iterator[NodeEvent]:
    """Give the loss of a node, of the quorum or of an answer the time at which the silence began."""
    silences: dict[str, float] = {}
    for event in events:
        if event.kind == "token-lost":
            silences[event.node] = event.time
        began = silences.pop(event.node, event.time) if event.kind in {"node-lost", "quorum-lost"} else event.time
        if waited := re.search(r"(?:takes longer than|does not answer for) (\d+) s", event.text):
            began -= int(waited[1])
        yield event._replace(time=began) if began > event.time - LEAD_S else event


def find_outages(events: Sequence[NodeEvent]) -> list[Outage]:
    """Return the outages in merged events."""
    outages, primaries, signs = [], dict[str, str](), dict[str, list[NodeEvent]]()
    for event in _date_losses(events):
        if event.kind == "writable":
            # A node that was itself cut off has also taken the primary for lost.
            earlier = [
                sign
                for sign in signs.get(event.instance, ())
                if sign.node == event.node or sign.machine != event.node
            ]
            starts = [sign.time for sign in earlier if sign.kind in ENDS_SERVER or sign.time > event.time - LEAD_S]
            outages += [Outage(event.instance, began, event.time) for began in sorted(starts)[:1]]
            primaries[event.instance], signs[event.instance] = event.node, []
        elif event.kind == "created":  # the server of the setup has had no clients
            primaries[event.instance], signs[event.instance] = "", []
        elif event.kind == "synchronous":  # the node has outlived what might have ended its server
            for found in signs.values():
                found[:] = (sign for sign in found if sign.kind in ENDS_SERVER or sign.machine != event.node)
        elif event.kind in ENDS_SERVER | MAY_END_SERVER:
            for instance, primary in primaries.items():
                if event.machine == primary and event.instance in {"", instance}:
                    signs[instance].append(event)
    for instance, last_signs in signs.items():
        ends = [sign for sign in last_signs if sign.kind in ENDS_SERVER]
        outages += [Outage(instance, sign.time, None) for sign in ends[:1]]
    return outages
