"""Reads a cluster's events as they happen, for the live views.

A node's event log is the source. On a node without a recorder, as in an adopted cluster, the journal stands in.
"""

import shlex
from collections.abc import Sequence
from itertools import chain

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.incidents.timeline import merge_events
from tuchanka.machines.base import Node
from tuchanka.node.events.log import LOG, NodeEvent, parse_events
from tuchanka.node.events.rules import EventFinder, EventRule, make_journal_command, name_instances
from tuchanka.services.recorder import RECORDER_UNIT
from tuchanka.topology.types import Cluster

READ_S = 3.0
RECENT_LINES, RECENT_JOURNAL = 200, "-2min"


class EventSource:
    """The shell scripts that print a node's events, and the parser of their output."""

    def __init__(self, cluster: Cluster, node: str) -> None:
        names = {name for instance in cluster.instances for name in (instance.name, instance.resource)}
        self._rules: Sequence[EventRule] = name_instances(stack_of(cluster).event_rules, sorted(names))
        self._node, self._finder = node, EventFinder(self._rules, node, "")

    def render_recent(self) -> str:
        """Return the script that prints the latest events."""
        return self._render_script([f"--lines={RECENT_LINES}"], [f"--since={RECENT_JOURNAL}"])

    def render_follower(self) -> str:
        """Return the script that prints each new event at once, until it is killed."""
        return self._render_script(["--lines=0", "-F", "--sleep-interval=0.1"], ["--since=now", "--follow"])

    def _render_script(self, tail_options: Sequence[str], journal_options: Sequence[str]) -> str:
        """Return a script that prints the log, or else the user ID of postgres and the journal's entries."""
        tail = shlex.join(["tail", *tail_options, LOG])
        journal = shlex.join([*make_journal_command(self._rules, 0), *journal_options])
        return f"! systemctl is-active --quiet {RECORDER_UNIT} || exec {tail}; id -u postgres; exec {journal}"

    def parse_line(self, line: str) -> list[NodeEvent]:
        """Return the events in the next line of a node's event log or JSON journal, including a failover's steps.

        A line with only a number is the user ID of postgres, which precedes the journal and restarts its parser.
        """
        if line.isdecimal():
            self._finder = EventFinder(self._rules, self._node, line)
        elif '"__REALTIME_TIMESTAMP"' in line and line.endswith("}"):
            return [*self._finder.read_line(line)]
        return parse_events(line)


class EventFeed:
    """Returns each of a cluster's events once, from the time ``since`` on, in seconds since 1970."""

    def __init__(self, deployment: Deployment, cluster: Cluster, since: float) -> None:
        self._nodes, self._since = deployment.nodes(cluster), since
        self._sources = {node.name: EventSource(cluster, node.name) for node in self._nodes}
        self._recent: dict[str, list[NodeEvent]] = {}

    async def read_new(self) -> list[NodeEvent]:
        """Return the events since the last call, oldest first. A silent node's events follow when it answers."""
        known = {*chain(*self._recent.values())}
        await together(*map(self._refresh_node, self._nodes))
        events = merge_events(chain(*self._recent.values()))
        return [event for event in events if event not in known and event.time >= self._since]

    async def _refresh_node(self, node: Node) -> None:
        """Read a node's latest events; keep those of its last answer if it gives none."""
        source = self._sources[node.name]
        try:
            done = await ask(node, source.render_recent(), timeout=READ_S)
        except (MachineError, DeadlineExceeded):  # the look at the cluster reports such a node
            return
        if events := [event for line in done.stdout.split("\n") for event in source.parse_line(line)]:
            self._recent[node.name] = events
