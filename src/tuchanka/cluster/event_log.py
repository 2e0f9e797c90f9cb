"""Reads the events of a cluster's nodes, for ``tuchanka events`` and the live page."""

import shlex
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from operator import attrgetter

from tuchanka.base.errors import DeadlineExceeded, HostError, MachineError
from tuchanka.base.sections import MARK_TIMEOUT, TIMED_OUT, limited, read_sections
from tuchanka.base.waiting import apart, both, together
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.incidents.outages import Outage, find_outages
from tuchanka.cluster.incidents.timeline import add_flapping, merge_events
from tuchanka.cluster.open_changes import SHOW, OpenChange, join_changes
from tuchanka.cluster.state_store.record import TextRecord
from tuchanka.machines.base import Node
from tuchanka.node.events.log import DIRECTORY, LOG, NodeEvent, format_line, parse_events
from tuchanka.node.events.rules import EventFinder, EventRule, make_journal_command, name_instances
from tuchanka.services.observer import list_observed
from tuchanka.services.recorder import RECORDER_UNIT
from tuchanka.topology.types import DAY_S, Cluster

JOURNAL_S = 30
SHOW_LOG = f"cat {LOG}.1; echo; cat {LOG}; echo"


@dataclass(frozen=True, slots=True)
class Timeline:
    """A cluster's events, oldest first. ``unread`` says why a node's events are missing or incomplete."""

    cluster: str
    events: Sequence[NodeEvent]
    outages: Sequence[Outage]
    unread: Mapping[str, str]
    changes: Sequence[OpenChange] = ()

    def describe_outage(self, event: NodeEvent) -> str:
        """Return a text on the outages that end at this event, or begin there and last; empty if there are none."""
        return "; ".join(outage.describe() for outage in self.outages if self._find_event(outage) is event)

    def _find_event(self, outage: Outage) -> NodeEvent:
        """Return the last event up to the outage's end, or its start if it has not ended; else the first event."""
        index = bisect_right(self.events, (outage.end or outage.start).latest, key=lambda event: event.time)
        return self.events[max(index - 1, 0)]


async def read_timeline(deployment: Deployment, cluster: Cluster, since: float) -> Timeline:
    """Return the cluster's events and outages from the Unix time ``since`` on, merged from its machines' logs.

    A node's systemd journal stands in while its event recorder is stopped, and for the time before its log began.
    """
    rules = name_instances(stack_of(cluster).event_rules, [instance.name for instance in cluster.instances])
    nodes = deployment.nodes(cluster)
    others = map(deployment.machine, filter(deployment.made, list_observed(deployment.topology, cluster)))
    of_others = apart(*(ask(machine, SHOW_LOG, timeout=JOURNAL_S) for machine in others))  # no outage rests on those
    answers, (logs, _) = await both(together(*(_read_node(node, rules, since) for node in nodes)), of_others)
    unread = {node.name: why for node, (_, why, _) in zip(nodes, answers, strict=True) if why}
    events: list[NodeEvent] = []
    for node, (recorded, why, _) in zip(nodes, answers, strict=True):
        events += sync_event_cache(deployment.folder, node.name, recorded, is_complete=not why)
    events, _ = add_flapping(merge_events(events))
    outages = [outage for outage in find_outages(events, cluster.instances) if (outage.ended or since) >= since]
    changes = join_changes(cluster.name, (shown for *_, shown in answers))
    events = sorted([*events, *(event for log in logs for event in parse_events(log.stdout))], key=attrgetter("time"))
    return Timeline(cluster.name, [event for event in events if event.time >= since], outages, unread, changes)


def sync_event_cache(
    folder: StateFolder, node: str, events: Sequence[NodeEvent], *, is_complete: bool
) -> Sequence[NodeEvent]:
    """Return a node's events: cache them in the state folder if ``is_complete``, or else add the cached ones.

    Only the node that has taken over knows when an outage ended, and that node may be off at the next reading.
    """
    cache = TextRecord(f"{folder.logs.name}/{node}.events", mode=0o600, is_raw=True)
    if not is_complete:
        return [*{*events, *parse_events(cache.read(folder.path) or "")}]
    if folder.exists:
        with suppress(HostError, OSError):  # a full disk must not hide the events
            cache.write(folder.path, "".join(map(format_line, events)))
    return events


async def _read_node(node: Node, rules: Sequence[EventRule], since: float) -> tuple[list[NodeEvent], str, str]:
    """Return a node's events, why some are missing (or ""), and the text of its file of unfinished changes.

    ``rules`` find events in the systemd journal. Events before the Unix time ``since`` are read as well, because they
    say which node had the primary.
    """
    journal = limited(JOURNAL_S, shlex.join(make_journal_command(rules, max(since - DAY_S, 0))))
    script = f"""echo @@changes; {SHOW}
    echo @@log; {SHOW_LOG}; echo @@user; id -u postgres; echo @@journal
    until=now; ! systemctl is-active --quiet {RECORDER_UNIT} || until=@$(stat -c %W {DIRECTORY})
    {journal} --until="$until"; {MARK_TIMEOUT}"""
    try:
        sections = read_sections((await ask(node, script, timeout=2 * JOURNAL_S)).stdout)
    except (MachineError, DeadlineExceeded) as error:
        return [], error.what, ""
    if "journal" not in sections:
        return [], "its answer was cut short", ""
    lines = (line for line in sections["journal"].split("\n") if line.startswith("{") and line.endswith("}"))
    finder = EventFinder(rules, node.name, sections["user"])
    journal_events = (event for line in lines for event in finder.read_line(line))
    is_late = sections["journal"].endswith(TIMED_OUT)
    why = "its journal is too long; use a later --since" * is_late
    return [*parse_events(sections["log"]), *journal_events], why, sections.get("changes", "")
