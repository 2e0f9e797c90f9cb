"""Runs beside HAProxy: chooses the node from HAProxy's role checks, and refuses clients while there is none.

A node whose role is unknown stays the primary until it answers as a standby, or another node as the primary. New
connections are refused by nftables, because libpq tries no other host once a TCP connection was accepted.
"""

import errno
import math
import select
import socket
import subprocess
import sys
import time
from collections.abc import Collection
from pathlib import Path
from typing import NoReturn

from tuchanka.node.proxy.address import VipOffer
from tuchanka.node.proxy.bypass import Bypass
from tuchanka.node.proxy.full_pools import FullPoolReporter
from tuchanka.node.proxy.haproxy import (
    NO_NODE,
    POOLER,
    SESSIONS,
    Answer,
    Worker,
    end_older_workers,
    find_worker,
    read_route,
    tell_haproxy,
    write_route,
)
from tuchanka.node.proxy.holding import PoolerHold
from tuchanka.node.proxy.login_gate import LoginGate
from tuchanka.node.proxy.names import CHECK_EVERY_S, CHECK_S, NFT_S, PRIMARY_CHECK_EVERY_S, ProxyNames, Settings
from tuchanka.node.proxy.pools import PoolLimiter
from tuchanka.node.proxy.reads import ReadBalancer
from tuchanka.node.session import Session
from tuchanka.node.systemd import notify_systemd

SOON_S = 0.03
PROBE_EVERY_S, UNREACHABLE_S = 0.5, 1.5
REPEAT_S = 5.0
VIP_PROBE_EVERY_S = 2.0


def decide_route(worker: Worker, last: str) -> str:
    """Return the node for new sessions: the only primary in HAProxy's role checks (``worker``), else ``last``.

    The result is ``NO_NODE`` if ``last`` has been demoted or replaced.
    """
    if len(worker.primaries) == 1:
        return worker.primaries[0]
    is_demoted = worker.answers.get(last, Answer.STANDBY) is Answer.STANDBY
    is_replaced = bool(worker.primaries) and last not in worker.primaries
    return NO_NODE if is_demoted or is_replaced else last


def find_objection(worker: Worker, route: str) -> str:
    """Return why HAProxy's role checks (``worker``) allow no new clients on the node ``route``; empty if they do."""
    if route == NO_NODE or worker.primaries[1:]:
        return f"HAProxy finds {len(worker.primaries) or 'no'} primaries"
    return f"{route} has no quorum" if worker.answers.get(route) is Answer.INQUORATE else ""


def refuse_ports(names: ProxyNames, address: str, ports: Collection[int]) -> None:
    """Have the kernel refuse new connections to these ports, and to no others of the instance."""
    table = f"ip tuchanka-proxy-{names.instance}"
    script = f"table {table}\ndelete table {table}\n"
    if ports:
        match = f"ip daddr {address} tcp dport {{ {', '.join(map(str, ports))} }} tcp flags & (syn | ack) == syn"
        chain = f"chain input {{ type filter hook input priority 0; {match} reject with tcp reset; }}"
        script += f"table {table} {{ {chain}; }}\n"
    subprocess.run(["/usr/sbin/nft", "-f", "-"], input=script, encoding="utf-8", timeout=NFT_S, check=True)


def prepare_route(names: ProxyNames, settings: Settings) -> None:
    """After a boot, refuse connections and create a route to no node, until a primary is found."""
    if not Path(names.route).exists():
        refuse_ports(names, settings.address, settings.ports)
        write_route(names, NO_NODE)


class PortProbe:
    """Connects to a server's port again and again, without waiting. ``has_failed`` is the last result."""

    def __init__(self, every_s: float = PROBE_EVERY_S) -> None:
        self._socket: socket.socket | None = None
        self._began, self._every_s = -math.inf, every_s
        self.has_failed = False

    def has_connected(self, address: str, port: int) -> bool:
        """Say whether a TCP connection has succeeded since the last call, and start the next attempt when due."""
        is_connected = False
        if self._socket and select.select([], [self._socket], [], 0)[1]:
            is_connected = not self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            self.has_failed = not is_connected
            self.close()
        elif self._socket and time.monotonic() - self._began > PRIMARY_CHECK_EVERY_S:
            self.has_failed = True
        if time.monotonic() - self._began > self._every_s:
            self.close()
            self._socket, self._began = socket.socket(), time.monotonic()
            self._socket.settimeout(0)
            if self._socket.connect_ex((address, port)) not in {0, errno.EINPROGRESS}:
                self.has_failed = True
                self.close()
        return is_connected

    def close(self) -> None:
        """Close the socket of the pending connection attempt, if there is one."""
        if self._socket:
            self._socket.close()
        self._socket = None


class PrimaryPort:
    """Finds out whether this machine reaches the primary's port: a firewall may let only the role check through."""

    def __init__(self, names: ProxyNames, settings: Settings) -> None:
        self._names, self._settings = names, settings
        self._probe, self._connected_at = PortProbe(VIP_PROBE_EVERY_S), -math.inf

    def is_open(self) -> bool:
        """Say whether the last attempt to connect has succeeded, and start the next attempt when due."""
        address = self._settings.nodes.get(read_route(self._names))
        if address and self._probe.has_connected(address, self._settings.server_port):
            self._connected_at = time.monotonic()
        return time.monotonic() - self._connected_at < VIP_PROBE_EVERY_S + 1


class Watch:
    """Takes its state from HAProxy and the route's file, so it can be restarted at any moment."""

    def __init__(self, names: ProxyNames, settings: Settings, console: Session) -> None:
        self._names, self._settings, self._console = names, settings, console
        self._probe, self.hold = PortProbe(), PoolerHold(names)
        self.bypass = Bypass(names, settings, read_route(names)) if settings.budget else None
        self._gate = LoginGate(names, settings) if settings.budget else None
        self._balancer = ReadBalancer(names, settings) if settings.read_port else None
        self._answered_at = self._reached_at = self._refused_at = self._looked_at = time.monotonic()
        self._refused: set[int] | None = None
        self._has_given_up = False

    def look(self) -> bool:
        """Route to the primary, refuse clients while none is reached, and say whether a role check confirms it."""
        worker, now = find_worker(self._names), time.monotonic()
        # While a busy machine did not run this program, no probe was sent that the primary could have answered.
        self._reached_at += max(now - self._looked_at - PROBE_EVERY_S, 0)
        self._looked_at = now
        if not worker:
            if now - self._answered_at > CHECK_S:
                self._set_refusal("HAProxy does not answer")
            return False
        self._answered_at, route = now, self._follow_primary(worker)
        if self._is_reached(worker, route):
            self._reached_at, self._has_given_up = now, False
        silent_s = now - self._reached_at
        reason = find_objection(worker, route) or (f"{route} is unreachable" if silent_s > UNREACHABLE_S else "")
        can_read = self._balancer is not None and self._balancer.steer(worker, None if reason else route)
        self._set_refusal(reason, can_read=can_read)
        if silent_s > self._settings.silence_s and not self._has_given_up and not self._is_paused():
            self._give_up_sessions(worker)
        return worker.is_settled

    def _is_paused(self) -> bool:
        return Path(self._names.pause_mark).exists()

    def _is_reached(self, worker: Worker, route: str) -> bool:
        """Say whether the node ``route`` passes the role check as the primary, or has just accepted a connection."""
        if route in worker.primaries or route not in self._settings.nodes:
            self._probe.close()
            self._probe.has_failed = False
            return route in worker.primaries
        return self._probe.has_connected(self._settings.nodes[route], self._settings.server_port)

    def _follow_primary(self, worker: Worker) -> str:
        """Point HAProxy at the primary, end the sessions on other nodes, and return that node or ``NO_NODE``."""
        names, last = self._names, read_route(self._names)
        route = decide_route(worker, last)
        if self.bypass and self._gate:  # before the map, whose change ends a pause
            self.hold.steer(worker, route, has_port_failed=self._probe.has_failed)
            self.bypass.steer(worker, route)
            self._gate.steer(None if self.hold.is_holding else route)
        if route != worker.route:
            tell_haproxy(names.status_socket, f"set map {names.route} primary {SESSIONS}{route}")
        self._close_sessions({*worker.in_use, worker.route} - {route, NO_NODE})
        if route != last:
            if last != NO_NODE:  # after a reload, the old process keeps its sessions
                end_older_workers(worker.pid)
            write_route(names, route)
            sys.stderr.write(
                f"{last} is no longer the primary\n" if route == NO_NODE else f"the primary is {route}\n"
            )
        return route

    def _close_sessions(self, nodes: Collection[str]) -> None:
        for node in nodes:
            backends = (f"{SESSIONS}{node}", POOLER) if self._settings.budget else (f"{SESSIONS}{node}",)
            commands = (f"shutdown sessions server {backend}/{node}" for backend in backends)
            tell_haproxy(self._names.status_socket, "; ".join(commands))

    def _give_up_sessions(self, worker: Worker) -> None:
        """End all sessions: this machine answers the clients' keepalives, so they would not try another proxy."""
        sys.stderr.write(
            f"no primary was reached for {self._settings.silence_s:g} s, so all sessions end "
            "[event: sessions-ended]\n"
        )
        self._close_sessions(worker.answers)
        end_older_workers(worker.pid)
        if self._settings.budget:
            self._console.ask("SHUTDOWN")  # it exits without an answer, and systemd starts it again
        self._has_given_up = True

    def _set_refusal(self, reason: str, *, can_read: bool = False) -> None:
        """Refuse new connections for a ``reason``, or accept them if it is empty.

        A paused port stays open, and so does the read port if it has a server (``can_read``). Nothing is refused
        at the VIP, whose clients have no other host to try: their logins wait in PgBouncer.
        """
        settings, now = self._settings, time.monotonic()
        ports = {*settings.ports} if reason else set()
        if can_read:
            ports.discard(settings.read_port)
        if reason and self._is_paused() and settings.port not in (self._refused or ()):
            ports.remove(settings.port)
        if ports != self._refused:
            sys.stderr.write(f"refusing new connections: {reason}\n" if ports else "accepting connections\n")
        elif not ports or now - self._refused_at < REPEAT_S:  # a reload of the firewall may delete the table
            return
        self._refused, self._refused_at = ports, now
        refuse_ports(self._names, settings.address, ports)


def watch_haproxy(names: ProxyNames, settings: Settings, console: Session) -> NoReturn:
    """Keep HAProxy pointed at the primary and PgBouncer's pools within their budget, until the unit is stopped."""
    prepare_route(names, settings)
    watch, limiter = Watch(names, settings, console), PoolLimiter(console, settings)
    offer, primary_port = VipOffer(names, settings, console), PrimaryPort(names, settings)
    reporter = FullPoolReporter(names, settings)
    while True:
        is_settled = watch.look()
        if settings.vips:
            offer.look(has_primary=primary_port.is_open() and is_settled)
        if watch.bypass:
            limiter.look(is_holding=watch.hold.is_holding, is_recycling=watch.bypass.should_recycle)
            watch.bypass.share_budget(limiter.wanted)
            reporter.look(limiter.rows if is_settled else ())
        notify_systemd(b"WATCHDOG=1")
        time.sleep(CHECK_EVERY_S if is_settled else SOON_S)
