"""Starts a cluster without an administrator (``start_on_boot``): each node runs ``restore --on-boot``.

A node joins a running cluster if its data needs only a restart. Otherwise a missing node may have the newest data, so
the nodes meet first: each runs its copies as standbys outside the cluster, with settings that describe the data, and
reads its peers' settings over the replication protocol. All nodes then compute the same ranking, and start together.
A node that has only sole copies of pairs waits for its peer just long enough to learn that a mark is outdated.
"""

import asyncio
import json
import re
from contextlib import suppress
from dataclasses import asdict, fields, replace
from functools import partial
from typing import Any

from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.instance_paths import START_AGREED
from tuchanka.base.waiting import together, wait_until
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres import pg_ctl, replicator
from tuchanka.node.postgres.controldata import ControlData, position_text
from tuchanka.node.postgres.long_work import wait_for_servers
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.recover import make_standby, recover, start_standby
from tuchanka.node.postgres.wal import Log
from tuchanka.node.restore.copy_facts import has_other_wal, inspect_copy
from tuchanka.node.restore.facts import CopySeen
from tuchanka.node.restore.local import LocalRestorer
from tuchanka.node.restore.node_state import KeptInstance, ask, inspect_peer
from tuchanka.node.restore.pair_marks import record_run_by_hand
from tuchanka.node.restore.ranking import Found, Ranking, is_started_first, rank_copies
from tuchanka.node.restore.scores import keep_scores

ON_BOOT = "tuchanka-on-boot.service"
SHOWN = "tuchanka-shown-*.service"
"""The units of the servers that show their copies; systemd stops them when Corosync starts."""
REACHED, DETAILS = "tuchanka.reached", "tuchanka.details"
"""The settings that describe a copy. A node of an earlier release shows and reads only the first."""
LOOK_S = 0.5
SEEN_S = 8.0
"""A peer needs up to this time for its next look, if it is still waiting for a node that is off."""
BOOTING_S = 60.0
"""A sole copy waits up to this time for the server of a peer whose machine is up."""
FAILOVER_S, COLD_START_S, MEETING_S = 30.0, 600.0, 30 * 86400.0
Answers = dict[str, dict[str, list[str]]]
"""Instance → peer whose server answers → the values of its settings; none if the cluster runs that server."""


def encode_copy(copy: Found) -> list[str]:
    """Return the values of both settings. In the first, a sole copy has the highest LSN, and so ranks first."""
    timeline, end = copy.reached
    details = json.dumps({"end": end, "last": copy.log.last, "first": copy.log.first, **asdict(copy.marks)})
    position = 2**64 - 1 if copy.marks.must_lead else end
    return [f"{timeline}:{position}:{copy.data and copy.data.system}", details.encode().hex()]


def decode_copy(values: list[str]) -> Found:
    """Read the result of ``encode_copy`` or its first value; details that a later release adds are ignored."""
    timeline, position, system = values[0].split(":")
    details: dict[str, Any] = {"end": int(position), "last": "", "first": ""}
    if values[1:]:
        details = json.loads(bytes.fromhex(values[1]))
    data = ControlData("shut down in recovery", int(timeline), position_text(details["end"]), system)
    marks = Marks(**{field.name: details[field.name] for field in fields(Marks) if field.name in details})
    return Found(data, Log(details["last"], first=details["first"]), marks=marks)


def has_running_peer(answers: Answers) -> bool:
    """Say whether a peer has a server that is not merely showing its copy."""
    return any([] in peers.values() for peers in answers.values())


class BootRestorer(LocalRestorer):
    """The restore of a node that has booted."""

    capabilities = replace(LocalRestorer.capabilities, is_attended=False)

    async def start_after_boot(self) -> None:
        """Start the cluster alone, start it together with the other nodes, or join them.

        Raises:
            RestoreRefused: an administrator has to decide.
            TuchankaError: another attempt may succeed.
        """
        await self.stop_showing()
        if await self.is_active("corosync"):
            return
        copies = {kept.name: await self._inspect_own(kept) for kept in self.instances}
        is_sole = bool(copies) and all(copy.marks and copy.marks.must_lead for copy in copies.values())
        rankings = await self._meet(copies, is_sole=is_sole)
        await self.stop_showing()
        if await self.is_active("corosync"):
            return
        if rankings is not None and is_started_first(self.node, rankings):
            nodes = {kept.name: (self.node, *kept.others) for kept in self.instances}
            await keep_scores(self.machine, nodes, {ranking.instance: ranking.best for ranking in rankings})
            peers = {peer for kept in self.instances for peer in kept.others if is_started_first(peer, rankings)}
            if leaders := {ranking.best for ranking in rankings} - {self.node}:
                await self.join_membership(leaders)
            elif peers:
                with suppress(DeadlineExceeded):  # Pacemaker fences a follower that is later than this
                    await self.wait_for_members(peers, 2 * SEEN_S)
            await self.start_units()
            await self.machine.run(["install", "-D", "/dev/null", START_AGREED])
        elif is_sole and not any(await self.find_primaries()):
            self.say("starting the cluster, because this node was running alone and has every acknowledged commit")
            await self._recover_copies()
            await self.start_units()
        else:
            await self.join(is_stale=rankings is not None)

    async def _inspect_own(self, kept: KeptInstance) -> CopySeen:
        copy = await inspect_copy(self.machine, kept.paths)
        if copy.data is None or copy.half_rewound or copy.stray:
            what = f"{kept.name} has no usable data on this node to start the cluster with"
            hint = f"run 'tuchanka restore {self.settings.cluster}', which inspects all nodes"
            raise DeploymentError(what, where=self.node, hint=hint, code="no-usable-data")
        await record_run_by_hand(self.machine, kept.name, copy.marks or Marks())
        return copy

    async def _is_peer_booting(self) -> bool:
        peers = [(address, kept.port, kept.paths) for kept in self.instances for address in kept.others.values()]
        refusals = await together(*(replicator.refusal(self.machine, *peer) for peer in peers))
        return any(re.search("Connection refused|the database system is", refusal) for refusal in refusals)

    async def _meet(self, copies: dict[str, CopySeen], *, is_sole: bool) -> list[Ranking] | None:
        """Show the copies, and rank them with the peers'; ``None`` if the cluster runs, or no peer was awaited."""
        answers, awaited = await self._ask_peers(), ""

        def list_missing() -> str:
            peers = {peer for kept in self.instances for peer in kept.others if peer not in answers[kept.name]}
            return ", ".join(sorted(peers))

        async def is_cluster_running() -> bool:
            return has_running_peer(answers) or await self.is_active("corosync")

        async def is_over() -> bool:
            nonlocal answers, awaited
            # This order lets no peer pass unseen whose server has just begun to answer.
            waited_s = clock() - began
            is_due = is_sole and waited_s > SEEN_S and (waited_s > BOOTING_S or not await self._is_peer_booting())
            answers = await self._ask_peers()
            if is_due or not list_missing() or await is_cluster_running():
                return True
            if awaited != list_missing():
                awaited = list_missing()
                self.say(f"waiting for {awaited}, which may have newer data")
            # No pause follows a look that has timed out, and a peer that has booted at the same time is seen at once.
            await asyncio.sleep(began + waited_s + min(LOOK_S, waited_s / 4) - clock())
            return False

        if await is_cluster_running():
            return None
        await together(*(self._show(kept, copies[kept.name]) for kept in self.instances))
        clock = asyncio.get_running_loop().time
        began = clock()
        await wait_until(is_over, deadline_s=MEETING_S, interval_s=0, what="the other nodes")
        if await is_cluster_running():
            return None
        rankings = [await self._rank(kept, copies[kept.name], answers[kept.name]) for kept in self.instances]
        for ranking in rankings:
            ranking.refuse_doubt(self.settings.cluster)
        if list_missing():
            return None
        for ranking in rankings:
            self.say(f"{ranking.instance}: {ranking.best} goes first: {ranking.why}")
        await self._wait_until_seen()
        return rankings

    async def _wait_until_seen(self) -> None:
        """Keep showing the copies until each peer has ranked them, which a peer says by holding a session here."""
        machine, query = self.machine, "select application_name from pg_stat_activity where usename ~ 'replicator$'"

        async def is_seen() -> bool:
            for kept in self.instances:
                sessions = await psql(machine, kept.port, query, programs=kept.paths.programs, check=False)
                for peer in (peer for peer in kept.others if f"ranked-{peer}" not in sessions.stdout.split()):
                    if await ask(machine, kept, peer, f"SHOW {REACHED}"):
                        return False
            return True

        hold = partial(ask, machine, name=f"ranked-{self.node}")
        held = [
            asyncio.create_task(hold(kept, peer, f"\\! sleep {SEEN_S:g}"))
            for kept in self.instances
            for peer in kept.others
        ]
        try:
            with suppress(DeadlineExceeded):  # an earlier release holds no session
                await wait_until(is_seen, deadline_s=SEEN_S, interval_s=0.02, what="the other nodes")
        finally:
            for task in held:
                task.cancel()

    async def _rank(self, kept: KeptInstance, own: CopySeen, shown: dict[str, list[str]]) -> Ranking:
        """Rank the copies. To agree with a node of an earlier release, use only the facts that it has."""
        copies = {self.node: replace(Found.from_files(own), common=self.node)}
        for peer, values in shown.items():
            server = await inspect_peer(self.machine, kept, peer)
            is_foreign = own.data is not None and own.data.system != server.system
            differs = await has_other_wal(self.machine, kept.paths, own, server, kept.others[peer], kept.port)
            copies[peer] = replace(decode_copy(values), common=peer if is_foreign or differs else self.node)
        if not copies[self.node].marks.must_lead and any(len(values) == 1 for values in shown.values()):
            for node, copy in copies.items():
                copies[node] = replace(decode_copy(encode_copy(copy)[:1]), common=copy.common)
        return rank_copies(kept.name, dict(sorted(copies.items())), kept.home, is_pair=own.marks is not None)

    async def join(self, *, is_stale: bool) -> None:
        """Wait for the primaries, and follow them. A cluster does not wait for the data of a stale node."""

        async def has_primaries() -> bool:
            return all(await self.find_primaries())

        try:
            deadline_s = COLD_START_S if is_stale else FAILOVER_S
            await wait_until(has_primaries, deadline_s=deadline_s, interval_s=1, what="a primary")
        except DeadlineExceeded:
            if is_stale:
                raise
            self.say("joining the cluster, which has no primary and may be waiting for this node's data")
            await self._recover_copies()
            await self.start_cluster()
            return
        await self.carry_out(await self.plan())

    async def _recover_copies(self) -> None:
        for kept in self.instances:
            if (data := (await inspect_copy(self.machine, kept.paths)).data) and data.crashed:
                await recover(self.machine, kept.paths)

    async def _ask_peers(self) -> Answers:
        answers, questions = {}, [f"SHOW {name}" for name in ("port", REACHED, DETAILS)]
        for kept in self.instances:
            texts = await together(*(ask(self.machine, kept, peer, *questions) for peer in kept.others))
            answers[kept.name] = {
                peer: text.split()[1:] for peer, text in zip(kept.others, texts, strict=True) if text
            }
        return answers

    async def _show(self, kept: KeptInstance, copy: CopySeen) -> None:
        reached, details = encode_copy(Found.from_files(copy))
        settings, unit = f"-c {REACHED}={reached} -c {DETAILS}={details}", SHOWN.replace("*", kept.name)
        ends = [f"{relation}=corosync.service" for relation in ("Conflicts", "Before")]
        await make_standby(self.machine, kept.paths)
        start = partial(pg_ctl.start_to_stay, properties=ends, name=unit)
        await start_standby(self.machine, kept.paths, start, settings)
        self.started.add(kept.name)

    async def is_cluster_running_elsewhere(self) -> bool:
        """Ask the peers whether the cluster runs their servers."""
        return has_running_peer(await self._ask_peers())

    async def stop_showing(self) -> None:
        """Stop the servers that show the node's copies."""
        stop, data = ["systemctl", "stop", SHOWN], [kept.paths.data for kept in self.instances]
        await wait_for_servers(self.machine, stop, data, what="the stop of the servers", check=False)
