"""Reads the facts of a node and of its peers, again in each round. A probe that fails makes the round unknown."""

import asyncio
import math
import re
import time
from collections.abc import Callable, Coroutine, Mapping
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
LISTEN_S, JUST_NOW_S = 0.04, 1.0
NO_SERVER: Mapping[str, Server] = {
    "Connection refused": "closed",
    "No route|unreachable|timeout expired": "unreachable",
}


class Observer:
    """Remembers the servers' progress, and the inspection of each copy for as long as its files are unchanged."""

    def __init__(self, machine: Runner, settings: NodeSettings) -> None:
        self.machine, self.settings = machine, settings
        self.copies: dict[str, CopySeen] = {}
        self.exchange: Exchange | None = None
        self.progressed_at = time.monotonic()
        self._stamps: dict[str, tuple[str, bool]] = {}
        self._meter = Meter(machine, servers=[kept.paths.data for kept in settings.instances])
        self._least: dict[str, int] = {}
        self._heard: dict[str, dict[str, Announcement]] = {}
        self._primaries: set[tuple[str, str]] = set()
        self._membership, self._pending_since = Membership(), math.inf
        self.asks_until = math.inf
        """A peer's server that has not answered by this time is unknown."""

    async def observe(self, own: NodeFacts, *, seems_healthy: bool) -> tuple[NodeFacts, Peers]:
        """Add the facts to what the caller knows of the time. A command's node is left alone unless it works."""
        if self.settings.rejoins:
            suspension = holds.find_suspension(read_text(CIB), own.node, own.homes)
            is_stopped = not Path(files.WANTED).exists()
            own = replace(own, is_paused=state.is_paused(), is_stopped=is_stopped, suspension=suspension)
            own = replace(own, sealed=frozenset(name for name in own.homes if Path(files.SEALED + name).exists()))
        try:
            own = own if own.is_paused and not seems_healthy else await self._observe_own(own)
            if own.is_working or own.is_paused or own.is_stopped or own.suspension:
                self.leave_exchange()
                return own, {}
            own = await self._observe_members(own)
            return await self._observe_all(own)
        except (TuchankaError, CorosyncUnavailable) as error:
            self.leave_exchange()
            return replace(own, failure=str(error).removeprefix(f"{own.node}: ")), {}

    async def wait_for_news(self, seconds: float) -> None:
        """Pause, but only until a peer announces something that the last round has not seen."""
        await asyncio.sleep(LISTEN_S)
        with suppress(CorosyncUnavailable):  # the next round reports that
            await _await_unless(
                asyncio.sleep(seconds - LISTEN_S),
                lambda: self.exchange is not None and self.exchange.receive() != self._heard,
            )

    def leave_exchange(self) -> None:
        """Stop announcing the copies."""
        if self.exchange:
            self.exchange.close()
        self.exchange = None

    async def _observe_own(self, own: NodeFacts) -> NodeFacts:
        command = ["systemctl", "list-units", "--plain", "--no-legend", "--state=active,activating,deactivating"]
        active = (await self.machine.run([*command, *files.UNITS.values()])).stdout.split()
        own = replace(own, units=frozenset(name for name, unit in files.UNITS.items() if filter_names(active, unit)))
        if "pacemaker" not in own.units:
            return own
        node = await observe_node(self.machine, self.settings)
        await self._meter.measure()
        for part, left in {**self._meter.remaining, **node.backlog}.items():
            if left < self._least.setdefault(part, left):
                self._least[part], self.progressed_at = left, time.monotonic()
        works = all(server.streams or server.primary == own.node for server in node.servers.values())
        own = replace(own, is_working=node.stack_running and works and not own.sealed)
        own = replace(own, primaries=frozenset(node.primaries))
        own = replace(own, has_failed=all(name in node.failed for name in node.servers))
        if not own.is_working and any(server.is_unknown for server in node.servers.values()):
            raise TuchankaError("Pacemaker or PostgreSQL did not answer in time")
        return own

    async def _observe_members(self, own: NodeFacts) -> NodeFacts:
        is_alone = "corosync" in own.units and "pacemaker" not in own.units
        self._membership = await read_membership(self.machine, own.node) if is_alone else Membership()
        if not self._membership.running:
            self._pending_since = math.inf
            return replace(own, pending_s=None, is_spared=False)
        self._pending_since = min(self._pending_since, now := time.monotonic())
        return replace(own, pending_s=now - self._pending_since, is_spared=self._membership.is_spared)

    async def _observe_all(self, own: NodeFacts) -> tuple[NodeFacts, Peers]:
        machine, instances = self.machine, self.settings.instances
        full_disk = await holds.find_full_disk(machine, self.settings)
        if full_disk:  # that explains a failed write, and is no damage
            Path(files.STORAGE_FAILED).unlink(missing_ok=True)
        damage = await holds.find_damage(machine, self.settings) if self.settings.rejoins else ""
        places = [(kept, peer) for kept in instances for peer in kept.others]
        answers = await together(*(self._probe_server(*place) for place in places))
        servers: dict[str, dict[str, Server]] = {}
        for (kept, peer), server in zip(places, answers, strict=True):
            servers.setdefault(peer, {})[kept.name] = server
            if server == "primary" and (kept.name, peer) not in self._primaries:
                self._primaries.add((kept.name, peer))
                self.progressed_at = time.monotonic()
        unsealed = [kept.paths.data for kept in instances if kept.name not in own.sealed]
        own = replace(
            own,
            damage=damage,
            idle_s=time.monotonic() - self.progressed_at,
            has_server=await self._has_server(*unsealed),
            is_copying=any([await find_work(machine, kept.paths) for kept in instances]),
            full_disk=full_disk,
        )
        peers = {peer: PeerFacts(found) for peer, found in servers.items()}
        served = {kept.name for (kept, _), server in zip(places, answers, strict=True) if server == "primary"}
        if "pacemaker" in own.units or own.has_server or own.is_copying or served == own.homes.keys():
            self.leave_exchange()
            return own, peers
        own = await self._inspect_copies(own)
        if own.rebuilding and "corosync" in own.units:
            self._join_exchange(own).announce_rebuild(own.rebuilding)
            return own, self._add_members(own, peers)
        if own.copies.keys() != own.homes.keys() or "corosync" not in own.units:
            return own, peers
        return await self._exchange_copies(own, peers)

    async def _has_server(self, *directories: str) -> bool:
        runs = " || ".join(f"{{ {pg_ctl.runs(data)}; }}" for data in directories) or "false"
        return bool((await self.machine.run(["sh", "-c", f"if {runs}; then echo yes; fi"])).stdout)

    async def _probe_server(self, kept: KeptInstance, peer: str) -> Server:
        """A peer that announces its copies has no server. A connection would notice the network's return later."""

        def is_waiting() -> bool:
            return self.exchange is not None and peer in self.exchange.receive(JUST_NOW_S)

        def is_late() -> bool:
            return time.monotonic() > self.asks_until

        answer = await _await_unless(self._ask_server(kept, peer), lambda: is_waiting() or is_late())
        return answer or ("unknown" if is_late() else "closed")

    async def _ask_server(self, kept: KeptInstance, peer: str) -> Server:
        done = await run_psql(self.machine, kept, peer, "SHOW transaction_read_only")
        if done.stdout.strip() == "on":
            return "standby"
        if done.stdout.strip() == "off":
            return "primary"
        return next((server for words, server in NO_SERVER.items() if re.search(words, done.stderr)), "unknown")

    async def _inspect_copies(self, own: NodeFacts) -> NodeFacts:
        """Any server, rewind or restore changes pg_control.

        The end of a sealed server changes no file, but its copy then depends on all WAL since its checkpoint.
        """
        for kept in self.settings.instances:
            data = kept.paths.data
            witnesses = [f"{data}/global/pg_control", f"{data}/pg_wal", data, kept.paths.rewinding, MARKS]
            stamp = (await self.machine.run(["stat", "-Lc", "%i %z", *witnesses], check=False)).stdout
            is_sealed = kept.name in own.sealed and await self._has_server(data)
            is_kept = kept.name in self.copies and stamp and (stamp, is_sealed) == self._stamps[kept.name]
            if not is_kept:
                self.copies[kept.name] = await inspect_candidate(self.machine, kept.paths, is_sealed=is_sealed)
                self._stamps[kept.name] = (stamp, is_sealed)
            if self.copies[kept.name].log.is_unread:
                del self.copies[kept.name]
                raise TuchankaError(f"the WAL of {kept.name} can't be read")
        usable = {
            name: copy for name, copy in self.copies.items() if copy.data and not (copy.half_rewound or copy.stray)
        }
        pairs = frozenset(name for name, copy in self.copies.items() if copy.marks)
        copies = {name: Found.from_files(copy, is_sealed=name in own.sealed) for name, copy in usable.items()}
        rebuilding = {name: copy.marks for name, copy in self.copies.items() if copy.half_rewound and copy.marks}
        if rebuilding and pairs == own.homes.keys():  # the node's other copies cannot start either
            own = replace(own, rebuilding={name: copy.marks for name, copy in self.copies.items() if copy.marks})
        return replace(own, copies=copies, pairs=pairs)

    def _join_exchange(self, own: NodeFacts) -> Exchange:
        self.exchange = self.exchange or Exchange(own.node, own.pairs)
        self._heard = self.exchange.receive()
        return self.exchange

    def _add_members(self, own: NodeFacts, peers: Peers) -> Peers:
        exchange, (members, running, _) = self._join_exchange(own), self._membership
        is_taking_over, waiting = exchange.is_peer_taking_over(), members - running
        return {
            node: PeerFacts(
                peer.servers,
                is_member=node in members,
                has_pacemaker=node in running,
                has_announced=node in waiting and node in self._heard,
                is_taking_over=is_taking_over,
                rebuilding=exchange.find_rebuild(node) if node in waiting else {},
            )
            for node, peer in peers.items()
        }

    async def _exchange_copies(self, own: NodeFacts, peers: Peers) -> tuple[NodeFacts, Peers]:
        exchange, announced, instances = self._join_exchange(own), {}, self.settings.instances
        if own.needs_archive and not self._has_news():
            archived = {kept.name: own.copies[kept.name].reached[0] for kept in instances if kept.is_archived}
            superseded = await _await_unless(find_superseded(self.machine, archived), self._has_news)
            own = replace(own, superseded=superseded)
        own = await self._observe_members(own)  # the probes may have taken long
        peers = self._add_members(own, peers)
        heard = {peer: self._heard[peer] for peer in peers if peers[peer].has_announced}
        matched: dict[str, dict[str, Found]] = {}
        for kept in instances:
            seen, name = self.copies[kept.name], kept.name
            copies = {peer: heard[peer][name] for peer in kept.others if name in heard.get(peer, ())}
            copy, history = own.copies[name], {str(timeline): fork for timeline, fork in seen.history.items()}
            end = find_common_ends({own.node: copy} | {peer: copies[peer].copy for peer in copies}).get(own.node, 0)
            common = await hash_wal(self.machine, kept.paths, seen.data, end) if end and seen.data else ""
            announced[name] = copies[own.node] = Announcement(replace(copy, common=common), history, end)
            matched[name] = match_copies(copies) if len(copies) > len(kept.others) else {}
        exchange.announce(announced)
        return _add_copies(own, peers, matched)

    def _has_news(self) -> bool:
        """Say whether a peer is announcing something, which makes an answer of the archive needless."""
        return self.exchange is not None and bool(self.exchange.receive(JUST_NOW_S))


async def _await_unless(work: Coroutine[None, None, T], is_needless: Callable[[], bool]) -> T | None:
    task = asyncio.create_task(work)
    try:
        while not is_needless():
            if (await asyncio.wait([task], timeout=LISTEN_S))[0]:
                return task.result()
        return None
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def _add_copies(own: NodeFacts, peers: Peers, matched: Mapping[str, Mapping[str, Found]]) -> tuple[NodeFacts, Peers]:
    def select(node: str) -> dict[str, Found]:
        return {name: copies[node] for name, copies in matched.items() if node in copies}

    own = replace(own, copies={**own.copies, **select(own.node)})
    return own, {node: replace(peer, copies=select(node)) for node, peer in peers.items()}
