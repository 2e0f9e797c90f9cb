"""Two nodes, a witness, the network between them, and clients that read and commit on every primary."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace
from functools import cache
from itertools import count
from pathlib import Path
from random import Random

from tests.stacks.pacemaker.pair.simulation.clock import START, Clock, Process, Timers
from tests.stacks.pacemaker.pair.simulation.judge import Judge, Violation
from tests.stacks.pacemaker.pair.simulation.links import CUTS, Links
from tests.stacks.pacemaker.pair.simulation.node import Node
from tests.stacks.pacemaker.pair.simulation.witness import Qnetd
from tests.topologies import add_keys
from tuchanka.node.links.settings import NETWORKS
from tuchanka.node.pair.firewall import COROSYNC_PORT
from tuchanka.node.pair.settings import find_settings_file, read_settings
from tuchanka.stacks.pacemaker.render.pairs import render_pair_files
from tuchanka.stacks.pacemaker.timing import one_way, qdevice
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.topology.load import parse

EXAMPLE = Path(__file__).parents[5] / "examples/pair.toml"
CLIENT_S = 0.1


class Setup:
    """The example pair with the timeouts and the keepers' settings that tuchanka renders for a profile."""

    def __init__(self, profile: str, *, commit_fence: bool) -> None:
        text = f'profile = "{profile}"\n{EXAMPLE.read_text()}'
        topology = parse(add_keys(text, cluster=f"fencing.commit_fence = {str(commit_fence).lower()}\n"), "pair.toml")
        (self.cluster,) = topology.clusters
        (self.instance,) = self.cluster.instances
        timing = self.timing = timing_of(topology, self.cluster)
        assert (timing.profile, timing.fencing.commit_fence) == (profile, commit_fence)
        path = find_settings_file(self.instance.name)
        self.settings = {
            node: replace(read_settings(render_pair_files(self.cluster, node, timing)[path].content), data="/data")
            for node in self.instance.nodes
        }
        self.token_s = timing.token_ms / 1000
        self.membership_s = (timing.token_ms + timing.consensus_ms) / 1000
        self.one_way_skew_s = one_way.compute_membership_skew_ms(timing) / 1000
        self.heartbeat_s = qdevice.heartbeat_ms(timing) / 1000
        self.dead_peer_s = qdevice.dead_peer_ms(timing) / 1000
        self.vote_timeout_s = timing.qdevice_timeout_ms / 1000
        self.sync_timeout_s = timing.qdevice_sync_timeout_ms / 1000
        self.sender_timeout_s = timing.wal_sender_timeout_ms / 1000
        self.reconnect_s = timing.wal_retrieve_retry_interval_ms / 1000


load_setup = cache(Setup)


class World:
    """Begins as a synchronous pair. ``nodes`` has the first primary and then its standby.

    ``lateness_s`` is added to each wait of a keeper, and ``lag_s`` is the standby's flush lag.
    ``injected`` has the names of all actions so far. With ``withdraws``, a node without quorum is not reset.
    Clients cancel each commit after ``cancel_s``, unless that is 0.
    """

    def __init__(self, seed: int = 0, profile: str = "fast", *, commit_fence: bool = True, networks: int = 1) -> None:
        self.setup, self.random = load_setup(profile, commit_fence=commit_fence), Random(seed)
        self.clock, self.serials = Clock(), count(10)
        self.timers, self.judge, self.qnetd = Timers(self.clock), Judge(self), Qnetd(self)
        self.trace: list[tuple[float, str, str]] = []
        self.injected: set[str] = set()
        self.latency_s, self.lag_s, self.checkpointer_s, self.lateness_s = 0.001, 0.002, 0.005, 0.0
        self.is_adversarial, self.has_clients, self.version = False, True, 170005
        self.cancel_s = 0.0
        self.withdraws = commit_fence and seed % 2 == 1
        self.nodes = [Node(self, name) for name in self.random.sample(self.setup.instance.nodes, 2)]
        self.nodes[0].peer, self.nodes[1].peer = self.nodes[::-1]
        self.last_actor = self.nodes[0]
        self.links = Links(self, seed) if networks == 2 else None
        self._effects_left, self._awaited = math.inf, ""

    def start(self) -> None:
        primary, standby = self.nodes
        primary.data.is_standby, primary.has_vip = False, True
        for node in self.nodes:
            node.disk.files[node.files.epoch] = node.disk.flushed[node.files.epoch] = "1\n"
            node.start_server(as_standby=False)
            node.start_cluster()
        primary.corosync.merge()
        standby.server.take_turn()
        self._serve_clients()
        self.run(0.02)
        self.wait_until(self.is_synchronous, 10, "a new pair does not become synchronous")

    def close(self) -> None:
        for node in self.nodes:
            node.cut_power()

    def run(self, seconds: float) -> None:
        self.clock.run(seconds)

    def wait_until(self, holds: Callable[[], object], seconds: float, failure: str = "a wait has timed out") -> None:
        if not self.clock.run(seconds, holds):
            raise Violation(failure)

    def run_to_effect(self, seconds: float, number: int = 1, text: str = "") -> bool:
        """Run until just before the programs' change with this number, counting only those with the text."""
        self._effects_left, self._awaited = number, text
        has_come = self.clock.run(seconds)
        self._effects_left = math.inf
        return has_come

    def count_effect(self, node: Node, process: Process, text: str) -> None:
        self._effects_left -= self._awaited in text
        if self._effects_left == 0:
            self.clock.is_interrupted, self.last_actor = True, node
            process.sleep(0)

    def is_synchronous(self) -> bool:
        """Say whether commits wait for a streaming standby, and either node could go on alone."""
        for node in self.nodes:
            if '"ticket": true' not in node.disk.files.get(node.files.report, "") or node.is_sole or not node.server:
                return False
        return any(node.server.waits and node.peer.server.upstream for node in self.nodes)

    def can_nodes_talk(self) -> bool:
        first, second = self.nodes
        if not (first.corosync and second.corosync and self._is_open("no corosync")):
            return False
        ports = {COROSYNC_PORT}
        if self.links:
            ports = {port for port, network in enumerate(NETWORKS, COROSYNC_PORT) if self.links.is_up(network)}
        return bool(
            ports.difference(*(node.shut_ports for node in self.nodes if self.clock.now < node.shuts_out_until))
        )

    def can_replicate(self) -> bool:
        return self._is_open("no replication") and (not self.links or self.links.can_replicate())

    def follow_network(self) -> None:
        can_talk = self.can_nodes_talk()
        for node in self.nodes:
            if node.lease_table:
                node.lease_table.follow_network(can_talk=can_talk)
        for connection in self.qnetd.clients.values():
            connection.follow_network()
        for node in self.nodes:
            if node.corosync:
                node.corosync.follow_network()
                if node.corosync.qdevice and node.corosync.qdevice.connection:
                    node.corosync.qdevice.connection.follow_network()

    def format_trace(self) -> str:
        return "\n".join(f"{time - START:8.3f} {name} {text}" for time, name, text in self.trace)

    def _is_open(self, filtered: str) -> bool:
        for node in self.nodes:
            if node.timers.is_paused or (node.faults and (filtered in node.faults or node.faults & CUTS)):
                return False
        return True

    def _serve_clients(self) -> None:
        for node in self.nodes:
            if node.server and not node.timers.is_paused:
                node.server.take_turn()
        self.timers.call_later(CLIENT_S + self.lateness_s / 4, self._serve_clients)
