"""Looks at every node before a trial and after it; what the two say is judged elsewhere, from the history."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Protocol

from tuchanka.base.errors import DeadlineExceeded, MachineError, TuchankaError
from tuchanka.base.waiting import paced, together
from tuchanka.cluster.contract.audit import FinishAudit, Unsettled
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node, PowerLog, Watchdog
from tuchanka.measure.events.facts import FEW_FILES, CopyFacts, NodeFacts
from tuchanka.measure.events.kinds import Audited, Event, MachineStopped
from tuchanka.node.archive.status import archive_status
from tuchanka.stacks.common.node_facts import Moment, differing
from tuchanka.topology.types import Cluster

LOOK_S = 15.0
# Standbys replay, and get their scores, within a monitor interval or two after the cluster is healthy.
SETTLE_S = 12.0
AGAIN_S = 1.0
# After three failures PostgreSQL's archiver tries again a minute later (pgarch.c), if nothing new comes.
ARCHIVED_S = 75.0
# Rows that are younger may be on their way to a standby.
YOUNG_S = 2.0
Nodes = dict[str, NodeFacts]
# (node, instance) → what keeps its archive from being whole
Gaps = Mapping[tuple[str, str], tuple[str, ...]]


@dataclass(frozen=True, slots=True)
class Baseline:
    """What the nodes showed before the fault, at ``t`` (monotonic seconds) or ``wall`` (since the epoch)."""

    t: float
    wall: float = 0.0
    nodes: Mapping[str, NodeFacts] = field(default_factory=dict)


class Facts(Protocol):
    """How a stack's nodes are asked for their facts."""

    def script(self, cluster: Cluster, node: str, moment: Moment, /) -> str:
        """Return the shell script that prints a node's boot, daemons, crashes and servers around a fault test."""

    def read(self, cluster: Cluster, node: str, text: str, watchdog: str, /) -> NodeFacts:
        """Parse the output ``text`` of ``script`` into the node's facts, with the state of its ``watchdog``.

        What the output does not show is left out.
        """


async def begin_audit(deployment: Deployment, cluster: Cluster, facts: Facts) -> FinishAudit:
    """Read the nodes of a healthy cluster before a fault, and return the function that audits them afterwards."""
    t, wall = time.monotonic(), time.time()
    nodes = await _look(deployment, cluster, facts, since=wall, cut=wall - YOUNG_S)
    return partial(audit, deployment, cluster, facts, Baseline(t, wall, nodes))


async def audit(
    deployment: Deployment, cluster: Cluster, facts: Facts, before: Baseline, trial: int, unsettled: Unsettled
) -> tuple[Event, ...]:
    """Inspect the nodes after the fault test number ``trial``, and return the events for the test's history.

    These are the machines' stops, and each node's facts beside those from ``before`` the fault. While ``unsettled``
    finds late replay or scores, the nodes are read again for up to ``SETTLE_S``; an archive gets ``ARCHIVED_S``. The
    cluster must be healthy again, but the test client may still be writing.
    """
    end, cut = time.monotonic() + paced(SETTLE_S), time.time() - YOUNG_S
    nodes = first = await _look(deployment, cluster, facts, since=before.wall, cut=cut)

    async def look() -> Nodes:
        return _with_positions(first, await _look(deployment, cluster, facts, since=before.wall, cut=cut))

    while unsettled(nodes) and time.monotonic() + AGAIN_S < end:
        await asyncio.sleep(AGAIN_S)
        nodes = await look()
    if deployment.topology.archive is not None:
        nodes = await _archived(deployment, cluster, nodes, look)
    now = time.monotonic()
    stops = [stop for machine in deployment.nodes(cluster) for stop in _stops(machine, before.t, now)]
    logged = {machine.name for machine in deployment.nodes(cluster) if isinstance(machine, PowerLog)}
    audits = [
        Audited(now, trial, name, *differing(nodes[name], before.nodes.get(name, NodeFacts())), name in logged)
        for name in nodes
    ]
    return (*sorted(stops, key=lambda one: one.t), *audits)


def _with_positions(first: Mapping[str, NodeFacts], nodes: Mapping[str, NodeFacts]) -> Nodes:
    """Return the facts of the ``nodes``, with each primary's LSN set back to its value in the ``first`` reading.

    A client may still be writing, so the standbys are compared with that earlier LSN.
    """

    def kept(node: str, instance: str, copy: CopyFacts) -> CopyFacts:
        earlier = first[node].copies.get(instance)
        return copy if earlier is None or copy.in_recovery or earlier.in_recovery else replace(copy, lsn=earlier.lsn)

    return _change_copies(nodes, kept)


async def _archived(
    deployment: Deployment, cluster: Cluster, nodes: Mapping[str, NodeFacts], look: Callable[[], Awaitable[Nodes]]
) -> Nodes:
    """Wait until the primaries have archived their WAL, or for ``ARCHIVED_S``; return node → facts with archive gaps.

    ``look`` reads the nodes again. It is called after the archive was asked, so whatever closed a gap is logged by
    then.
    """
    end = time.monotonic() + paced(ARCHIVED_S)
    while True:
        gaps = await _gaps(deployment, cluster, nodes)
        nodes = _with_gaps(await look(), gaps)
        primaries = (copy for node in nodes.values() for copy in node.copies.values() if not copy.in_recovery)
        archives = [copy.archive for copy in primaries if copy.archive is not None]
        is_pending = any(archive.behind or archive.gaps is None for archive in archives)
        if not is_pending or time.monotonic() + AGAIN_S >= end:
            return nodes
        await asyncio.sleep(AGAIN_S)


async def _gaps(deployment: Deployment, cluster: Cluster, nodes: Mapping[str, NodeFacts]) -> Gaps:
    """Return (primary's node, instance) → gaps in its WAL archive, except with a large backlog or an error."""
    gaps: dict[tuple[str, str], tuple[str, ...]] = {}
    for name, node in nodes.items():
        for instance, copy in node.copies.items():
            if copy.archive is None or copy.in_recovery or copy.archive.waiting >= FEW_FILES:
                continue
            with contextlib.suppress(TuchankaError):
                status = await archive_status(
                    deployment.machine(name), name, instance, cluster.instance(instance).port
                )
                gaps[name, instance] = status.findings
    return gaps


def _with_gaps(nodes: Mapping[str, NodeFacts], gaps: Gaps) -> Nodes:
    def filled(node: str, instance: str, copy: CopyFacts) -> CopyFacts:
        if copy.archive is None or (node, instance) not in gaps:
            return copy
        return replace(copy, archive=replace(copy.archive, gaps=gaps[node, instance]))

    return _change_copies(nodes, filled)


def _change_copies(nodes: Mapping[str, NodeFacts], change: Callable[[str, str, CopyFacts], CopyFacts]) -> Nodes:
    changed = dict(nodes)
    for name, node in nodes.items():
        if node.instances is not None:
            copies = {instance: change(name, instance, copy) for instance, copy in node.instances.items()}
            changed[name] = replace(node, instances=copies)
    return changed


async def _look(deployment: Deployment, cluster: Cluster, facts: Facts, *, since: float, cut: float) -> Nodes:
    """Read all nodes at once with the script of ``facts``; return node → its facts, empty if it does not answer.

    Crashes count from the Unix time ``since``, and the test client's rows up to the time ``cut``.
    """
    moment = Moment(since, cut, archived=deployment.topology.archive is not None)

    async def one(machine: Node) -> NodeFacts:
        text = facts.script(cluster, machine.name, moment)
        try:
            done = await machine.run(["sh"], stdin=text.encode(), timeout=LOOK_S, check=False)
            watchdog = await machine.watchdog() if isinstance(machine, Watchdog) else "unknown"
            return facts.read(cluster, machine.name, done.stdout, watchdog)
        except (MachineError, DeadlineExceeded):
            return NodeFacts()

    machines = deployment.nodes(cluster)
    return dict(zip((node.name for node in cluster.nodes), await together(*map(one, machines)), strict=True))


def _stops(machine: Node, begin: float, end: float) -> list[MachineStopped]:
    """Return the machine's stops between the monotonic times ``begin`` and ``end``, if its provider logs them."""
    stops = machine.stops() if isinstance(machine, PowerLog) else ()
    return [
        MachineStopped(stop.t, machine.name, stop.reason, stop.frozen, stop.thawed)
        for stop in stops
        if begin <= stop.t <= end
    ]
