"""Reads the facts of a node and of its peers, again in each round. A probe that fails makes the round unknown."""

import asyncio
import math
import re
import time
from collections.abc import Callable, Collection, Coroutine, Mapping
from contextlib import suppress
from dataclasses import replace
from fnmatch import filter as filter_names
from pathlib import Path
from typing import TypeVar

from tuchanka.base.errors import TuchankaError
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.node.common import files
from tuchanka.node.common.text import read_text
from tuchanka.node.crm import CIB
from tuchanka.node.pair.corosync import CorosyncUnavailable
from tuchanka.node.pair.settings import KEPT as MARKS
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.long_work import Meter
from tuchanka.node.postgres.work_unit import find_work
from tuchanka.node.rejoin import holds, state
from tuchanka.node.rejoin.decision import NodeFacts, PeerFacts, Server
from tuchanka.node.rejoin.exchange import Announcement, Exchange, match_copies
from tuchanka.node.rejoin.membership import Membership, read_membership
from tuchanka.node.rejoin.successors import find_superseded
from tuchanka.node.restore.copy_facts import hash_wal, inspect_candidate
from tuchanka.node.restore.facts import CopySeen
from tuchanka.node.restore.node_state import KeptInstance, NodeSettings, observe_node, run_psql
from tuchanka.node.restore.ranking import Found, find_common_ends

Peers = dict[str, PeerFacts]
T = TypeVar("T")
POLL_S = 0.04
"""How often a wait looks for a peer's announcement."""
RECENT_S = 1.0
"""A peer whose last announcement is no older than this is still waiting."""
HASH_S = 0.25
"""A round waits so long for a peer's hash of the common WAL, since a further round would prolong the outage."""
SERVER_BY_ERROR: Mapping[str, Server] = {
    "Connection refused": "closed",
    "No route|unreachable|timeout expired": "unreachable",
}
"""Patterns of libpq's errors, and what each says of a peer's server."""


class Observer:
    """Collects the facts for each round of the rejoin.

    Between rounds it remembers the ``copies`` that it has inspected, when a server last made progress
    (``progressed_at``), and the ``exchange`` in which the node announces its copies to its peers.
    """

    def __init__(self, machine: Runner, settings: NodeSettings) -> None:
        self.machine, self.settings = machine, settings
        self.copies: dict[str, CopySeen] = {}
        self.exchange: Exchange | None = None
        self.progressed_at = time.monotonic()
        self.probe_deadline = math.inf
        """A peer's server that has not answered by this monotonic time is unknown."""
        self._fingerprints: dict[str, tuple[str, bool]] = {}
        self._meter = Meter(machine, servers=[instance.paths.data for instance in settings.instances])
        self._least_remaining: dict[str, int] = {}
        self._announcements: dict[str, dict[str, Announcement]] = {}
        self._known_primaries: set[tuple[str, str]] = set()
        self._membership, self._pending_since = Membership(), math.inf

    async def observe(self, facts: NodeFacts, *, seems_healthy: bool) -> tuple[NodeFacts, Peers]:
        """Return the node's ``facts`` with this round's findings, and the facts of its peers.

        Peers are probed only if the node neither works nor is held back. An error of a probe becomes ``failure``.
        """
        if self.settings.rejoins:
            facts = _read_holds(facts)
        try:
            if seems_healthy or not facts.is_paused:  # probes must not disturb a command that works on the node
                facts = await self._probe_cluster_stack(facts)
            if facts.is_working or facts.is_paused or facts.is_stopped or facts.suspension:
                self.leave_exchange()
                return facts, {}
            facts = await self._probe_membership(facts)
            return await self._probe_servers_and_copies(facts)
        except (TuchankaError, CorosyncUnavailable) as error:
            self.leave_exchange()
            return replace(facts, failure=str(error).removeprefix(f"{facts.node}: ")), {}

    async def wait_for_news(self, seconds: float) -> None:
        """Sleep for ``seconds``, or until a peer announces something that the last round has not seen."""

        def has_news() -> bool:
            return self.exchange is not None and self.exchange.receive() != self._announcements

        await asyncio.sleep(POLL_S)
        with suppress(CorosyncUnavailable):  # the next round reports that
            await _await_unless(asyncio.sleep(seconds - POLL_S), has_news)

    def leave_exchange(self) -> None:
        """Leave the Corosync group in which waiting nodes describe their copies to each other."""
        if self.exchange:
            self.exchange.close()
        self.exchange = None

    async def _probe_cluster_stack(self, facts: NodeFacts) -> NodeFacts:
        """Add the running units and the servers' state to the facts; raise if a node that does not work times out."""
        command = ["systemctl", "list-units", "--plain", "--no-legend", "--state=active,activating,deactivating"]
        active = (await self.machine.run([*command, *files.UNITS.values()])).stdout.split()
        units = frozenset(name for name, pattern in files.UNITS.items() if filter_names(active, pattern))
        if "pacemaker" not in units:
            return replace(facts, units=units)
        node = await observe_node(self.machine, self.settings)
        await self._record_progress(node.backlog)
        servers = node.servers.values()
        do_all_serve = all(server.streams or server.primary == facts.node for server in servers)
        is_working = node.stack_running and do_all_serve and not facts.sealed
        if not is_working and any(server.is_unknown for server in servers):
            raise TuchankaError("Pacemaker or PostgreSQL did not answer in time")
        has_failed = all(name in node.failed for name in node.servers)
        primaries = frozenset(node.primaries)
        return replace(facts, units=units, is_working=is_working, primaries=primaries, has_failed=has_failed)

    async def _record_progress(self, backlog: Mapping[str, int]) -> None:
        """Set ``progressed_at`` if any measure of the servers' remaining work is lower than ever before."""
        await self._meter.measure()
        for measure, remaining in {**self._meter.remaining, **backlog}.items():
            if remaining < self._least_remaining.setdefault(measure, remaining):
                self._least_remaining[measure], self.progressed_at = remaining, time.monotonic()

    async def _probe_membership(self, facts: NodeFacts) -> NodeFacts:
        """Add to the facts how long this node has run only Corosync beside a peer that runs Pacemaker."""
        self._membership = Membership()
        if "corosync" in facts.units and "pacemaker" not in facts.units:
            self._membership = await read_membership(self.machine, facts.node)
        if not self._membership.running:
            self._pending_since = math.inf
            return replace(facts, pending_s=None, is_spared=False)
        now = time.monotonic()
        self._pending_since = min(self._pending_since, now)
        return replace(facts, pending_s=now - self._pending_since, is_spared=self._membership.is_spared)

    async def _probe_servers_and_copies(self, facts: NodeFacts) -> tuple[NodeFacts, Peers]:
        """Return this node's facts and its peers', after probing the disks and all PostgreSQL servers.

        If the node may have to start the cluster, also inspect its copies and exchange them with the peers by
        Corosync.
        """
        facts = await self._probe_storage(facts)
        peers = await self._probe_peers()
        instances = self.settings.instances
        unsealed = [instance.paths.data for instance in instances if instance.name not in facts.sealed]
        facts = replace(
            facts,
            idle_s=time.monotonic() - self.progressed_at,
            has_server=await self._has_server(*unsealed),
            is_copying=any([await find_work(self.machine, instance.paths) for instance in instances]),
        )
        served = {name for peer in peers.values() for name, server in peer.servers.items() if server == "primary"}
        if "pacemaker" in facts.units or facts.has_server or facts.is_copying or served == facts.homes.keys():
            self.leave_exchange()
            return facts, peers
        facts = await self._inspect_copies(facts)
        if "corosync" not in facts.units:
            return facts, peers
        if facts.rebuilding:
            self._join_exchange(facts).announce_rebuild(facts.rebuilding)
            return facts, self._add_membership(facts, peers)
        if facts.copies.keys() != facts.homes.keys():
            return facts, peers
        return await self._exchange_copies(facts, peers)

    async def _probe_storage(self, facts: NodeFacts) -> NodeFacts:
        full_disk = await holds.find_full_disk(self.machine, self.settings)
        if full_disk:  # that explains a failed write, and is no damage
            Path(files.STORAGE_FAILED).unlink(missing_ok=True)
        damage = await holds.find_damage(self.machine, self.settings) if self.settings.rejoins else ""
        return replace(facts, full_disk=full_disk, damage=damage)

    async def _probe_peers(self) -> Peers:
        """Return each peer's servers. A primary that is seen for the first time counts as progress."""
        copies = [(instance, peer) for instance in self.settings.instances for peer in instance.others]
        answers = await together(*(self._probe_server(instance, peer) for instance, peer in copies))
        servers: dict[str, dict[str, Server]] = {}
        for (instance, peer), server in zip(copies, answers, strict=True):
            servers.setdefault(peer, {})[instance.name] = server
            if server == "primary" and (instance.name, peer) not in self._known_primaries:
                self._known_primaries.add((instance.name, peer))
                self.progressed_at = time.monotonic()
        return {peer: PeerFacts(servers[peer]) for peer in servers}

    async def _has_server(self, *data_directories: str) -> bool:
        runs = " || ".join(f"{{ {pg_ctl.runs(data)}; }}" for data in data_directories) or "false"
        return bool((await self.machine.run(["sh", "-c", f"if {runs}; then echo yes; fi"])).stdout)

    async def _probe_server(self, instance: KeptInstance, peer: str) -> Server:
        """Return what answers on a peer's port, or ``unknown`` at ``probe_deadline``.

        A peer that announces its copies runs no server, so its announcement ends the probe. After a network outage,
        that is sooner than the next attempt to connect.
        """

        def is_announcing() -> bool:
            return self.exchange is not None and peer in self.exchange.receive(RECENT_S)

        def is_late() -> bool:
            return time.monotonic() > self.probe_deadline

        if server := await _await_unless(self._query_role(instance, peer), lambda: is_announcing() or is_late()):
            return server
        return "unknown" if is_late() else "closed"

    async def _query_role(self, instance: KeptInstance, peer: str) -> Server:
        """Connect to a peer's server, and return its role, or the kind of failure."""
        result = await run_psql(self.machine, instance, peer, "SHOW transaction_read_only")
        if result.stdout.strip() == "on":
            return "standby"
        if result.stdout.strip() == "off":
            return "primary"
        failures = (server for pattern, server in SERVER_BY_ERROR.items() if re.search(pattern, result.stderr))
        return next(failures, "unknown")

    async def _inspect_copies(self, facts: NodeFacts) -> NodeFacts:
        """Add the node's usable data directories to the facts; after an interrupted restore, the pairs' state too."""
        for instance in self.settings.instances:
            is_sealed = instance.name in facts.sealed and await self._has_server(instance.paths.data)
            await self._refresh_copy(instance, is_sealed=is_sealed)
        usable = {
            name: Found.from_files(copy, is_sealed=name in facts.sealed)
            for name, copy in self.copies.items()
            if copy.data and not (copy.half_rewound or copy.stray)
        }
        marks = {name: copy.marks for name, copy in self.copies.items() if copy.marks}
        is_half_rewound = any(copy.half_rewound for copy in self.copies.values())
        if is_half_rewound and marks.keys() == facts.homes.keys():  # the node's other copies cannot start either
            facts = replace(facts, rebuilding=marks)
        return replace(facts, copies=usable, pairs=frozenset(marks))

    async def _refresh_copy(self, instance: KeptInstance, *, is_sealed: bool) -> None:
        """Inspect a copy into ``copies`` unless it is unchanged; raise ``TuchankaError`` if its WAL is unreadable.

        Any server, rewind or restore changes pg_control. The end of a sealed (suspended) server changes no file, but
        its copy then depends on all WAL since its checkpoint.
        """
        name, data = instance.name, instance.paths.data
        watched = [f"{data}/global/pg_control", f"{data}/pg_wal", data, instance.paths.rewinding, MARKS]
        change_times = (await self.machine.run(["stat", "-Lc", "%i %z", *watched], check=False)).stdout
        fingerprint = change_times, is_sealed
        if name not in self.copies or not change_times or fingerprint != self._fingerprints[name]:
            self.copies[name] = await inspect_candidate(self.machine, instance.paths, is_sealed=is_sealed)
            self._fingerprints[name] = fingerprint
        if self.copies[name].log.is_unread:
            del self.copies[name]
            raise TuchankaError(f"the WAL of {name} can't be read")

    def _join_exchange(self, facts: NodeFacts) -> Exchange:
        """Join the Corosync group in which waiting nodes compare copies, read its messages, and return it."""
        self.exchange = self.exchange or Exchange(facts.node, facts.pairs)
        self._announcements = self.exchange.receive()
        return self.exchange

    def _add_membership(self, facts: NodeFacts, peers: Peers) -> Peers:
        """Return the peers with whether each is in Corosync, runs Pacemaker, waits too, or is taking over."""
        exchange, (members, running, _) = self._join_exchange(facts), self._membership
        is_taking_over, waiting = exchange.is_peer_taking_over(), members - running
        return {
            node: PeerFacts(
                peer.servers,
                is_member=node in members,
                has_pacemaker=node in running,
                has_announced=node in waiting and node in self._announcements,
                is_taking_over=is_taking_over,
                rebuilding=exchange.find_rebuild(node) if node in waiting else {},
            )
            for node, peer in peers.items()
        }

    async def _exchange_copies(self, facts: NodeFacts, peers: Peers) -> tuple[NodeFacts, Peers]:
        """Announce this node's copies, and add the copies of each instance that all its nodes have announced."""
        exchange = self._join_exchange(facts)
        facts = await self._probe_archive(facts)
        facts = await self._probe_membership(facts)  # the probes may have taken long
        peers = self._add_membership(facts, peers)
        waiting = [peer for peer in peers if peers[peer].has_announced]
        announced: dict[str, Announcement] = {}
        for instance in self.settings.instances:
            of_peers = _select_announcements(self._announcements, instance, waiting)
            announced[instance.name] = await self._describe_copy(instance, facts, of_peers)
        exchange.announce(announced)

        def match_instances() -> dict[str, dict[str, Found]]:
            """Return instance → node → copy. An instance has no copies while a hash is missing."""
            announcements, matched = exchange.receive(), {}
            for instance in self.settings.instances:
                of_peers = _select_announcements(announcements, instance, waiting)
                if len(of_peers) == len(instance.others):
                    matched[instance.name] = match_copies({**of_peers, facts.node: announced[instance.name]})
            return matched

        await _await_unless(asyncio.sleep(HASH_S), lambda: all(match_instances().values()))
        comparable = match_instances()  # after a timeout, the wait has not seen what came during its last poll
        facts = replace(facts, copies={**facts.copies, **_select_copies(comparable, facts.node)})
        return facts, {node: replace(peer, copies=_select_copies(comparable, node)) for node, peer in peers.items()}

    async def _probe_archive(self, facts: NodeFacts) -> NodeFacts:
        """Before a node starts alone, add to the facts whether the archive has a later timeline than its copies.

        An announcement of a peer makes that answer needless, and ends the wait for it.
        """

        def is_peer_announcing() -> bool:
            return self.exchange is not None and bool(self.exchange.receive(RECENT_S))

        if not facts.needs_archive or is_peer_announcing():
            return facts
        archived = (instance.name for instance in self.settings.instances if instance.is_archived)
        timelines = {name: facts.copies[name].reached[0] for name in archived}
        superseded = await _await_unless(find_superseded(self.machine, timelines), is_peer_announcing)
        return replace(facts, superseded=superseded)

    async def _describe_copy(
        self, instance: KeptInstance, facts: NodeFacts, of_peers: Mapping[str, Announcement]
    ) -> Announcement:
        """Return the description of this node's copy for its peers, with a hash of the WAL that all should share.

        ``of_peers`` has the peers' descriptions, which determine the LSN at which that WAL ends.
        """
        inspected, copy = self.copies[instance.name], facts.copies[instance.name]
        copies = {facts.node: copy} | {peer: announcement.copy for peer, announcement in of_peers.items()}
        common_end, wal_hash = find_common_ends(copies).get(facts.node, 0), ""
        if common_end and inspected.data:
            wal_hash = await hash_wal(self.machine, instance.paths, inspected.data, common_end)
        history = {str(timeline): fork for timeline, fork in inspected.history.items()}
        return Announcement(replace(copy, common=wal_hash), history, common_end)


def _read_holds(facts: NodeFacts) -> NodeFacts:
    """Return the facts with what blocks the rejoin: a running command, a manual stop, a CIB rule, frozen servers."""
    return replace(
        facts,
        suspension=holds.find_suspension(read_text(CIB), facts.node, facts.homes),
        is_stopped=not Path(files.WANTED).exists(),
        is_paused=state.is_paused(),
        sealed=frozenset(name for name in facts.homes if Path(files.SEALED + name).exists()),
    )


async def _await_unless(work: Coroutine[None, None, T], is_needless: Callable[[], bool]) -> T | None:
    """Return the result of ``work``, or cancel it and return ``None`` as soon as ``is_needless`` is true."""
    task = asyncio.create_task(work)
    try:
        while not is_needless():
            finished, _ = await asyncio.wait([task], timeout=POLL_S)
            if finished:
                return task.result()
        return None
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def _select_announcements(
    announcements: Mapping[str, Mapping[str, Announcement]], instance: KeptInstance, waiting: Collection[str]
) -> dict[str, Announcement]:
    """Return peer → its description of its copy of ``instance``, for the ``waiting`` peers that have sent one."""
    peers = (peer for peer in instance.others if peer in waiting and instance.name in announcements.get(peer, ()))
    return {peer: announcements[peer][instance.name] for peer in peers}


def _select_copies(copies: Mapping[str, Mapping[str, Found]], node: str) -> dict[str, Found]:
    """Return instance → one node's copy, out of instance → node → copy."""
    return {instance: by_node[node] for instance, by_node in copies.items() if node in by_node}
