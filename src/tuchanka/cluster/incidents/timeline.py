"""Merges the events of a cluster's nodes, and finds the links that flap."""

from collections.abc import Iterable, Sequence
from itertools import pairwise

from tuchanka.base.durations import format_duration
from tuchanka.node.events.log import NodeEvent

SAME_S, COMMAND_S = 0.5, 5.0
DROPS = frozenset({"link-down", "token-lost", "node-silent"})
FLAPS, FLAPPING_S, STEADY_S = 3, 600.0, 60.0
"""So many drops in this time make a link flap, until it has held twice their distance and ``STEADY_S``."""


def merge_events(events: Iterable[NodeEvent]) -> list[NodeEvent]:
    """Sort events by time, and keep one of those that several nodes, or a log and a journal, have recorded."""
    merged, last = [], dict[tuple[str, str], float]()
    for event in _confirm_resets(sorted(event for event in events if event.kind != "step")):
        key = ("" if event.kind.startswith("command") else event.machine, event.text)
        if key not in last or event.time > last[key] + (COMMAND_S if event.kind == "command-ended" else SAME_S):
            merged.append(event)
        last[key] = event.time
    return merged


def _confirm_resets(events: Sequence[NodeEvent]) -> list[NodeEvent]:
    """Return the events, with each sbd reset as a fault once a boot proves it: sbd may be stopped just in time."""
    result, outcomes = [], dict[str, str]()
    for event in reversed(events):
        if event.kind in {"booted", "withdrawn", "cluster-started"}:
            outcomes[event.node] = event.kind
        is_reset = event.kind == "reset-announced" and outcomes.get(event.node) == "booted"
        text = f"sbd has reset {event.node}, whose cluster had stalled"
        result.append(event._replace(kind="daemon-failed", text=text) if is_reset else event)
    return result[::-1]


def add_flapping(events: Sequence[NodeEvent]) -> tuple[list[NodeEvent], float]:
    """Return the events plus one wherever a link begins to flap, and the Unix time from which all count as steady."""
    result, drops, steady_at = [], dict[tuple[str, str, str], list[float]](), 0.0
    for event in events:
        result.append(event)
        if event.kind in {"booted", "command"}:  # either may explain the drops so far
            drops.clear()
        if event.kind not in DROPS:
            continue
        key = (event.kind, event.node, event.machine)
        earlier = (time for time in drops.get(key, ()) if not time < steady_at < event.time)
        times = drops[key] = [*earlier, event.time][-FLAPS:]
        if len(times) < FLAPS or times[0] < event.time - FLAPPING_S:
            continue
        if event.time > steady_at:
            link = f"of {event.node}" if event.kind == "link-down" else f"between {event.node} and another node"
            span = format_duration(event.time - times[0])
            text = f"the network link {link} is flapping: it has dropped {FLAPS} times in {span}"
            result.append(NodeEvent(event.time, event.node, "link-flapping", event.machine, "", text, event.number))
        distance_s = max(second - first for first, second in pairwise(times))
        steady_at = max(steady_at, event.time + max(2 * distance_s, STEADY_S))
    return result, steady_at
