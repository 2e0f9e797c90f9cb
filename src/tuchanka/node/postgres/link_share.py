"""Keeps a bulk transfer from filling the queue of a link that Corosync and the commits use, too.

TCP sends until the link's queue overflows. So each connection gets only as much data in flight as it has lately moved
in one round trip and ``QUEUE_S``. That amount grows while the link has room, and shrinks when packets wait. No
process is paused, and a connection that cannot be reached keeps the kernel's own limits.

This module's text is sent with that of ``supervisor``, and has the same restrictions. Sources: tcp(7), socket(7),
pidfd_getfd(2), which needs Linux 5.6, and ``struct tcp_info`` in linux/tcp.h.

Other packets thus wait about 5 to 10 ms longer at most, or a quarter of a long round trip.
"""

import ctypes
import os
import socket
import struct
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

ADJUST_EVERY_S = 0.1
QUEUE_S = 0.005
SPARE_BYTES = 64 << 10
"""Lets a connection grow from nothing, and gives several connections equal shares."""
RECENT_SAMPLES, LEAST_SHARE = 5, 1 / 4
"""Beside other bulk traffic, a connection keeps the data in flight for this share of its best rate."""
PIDFD_OPEN, PIDFD_GETFD, SO_MAX_PACING_RATE, MOST_OPTION = 434, 438, 47, (1 << 31) - 1
TCP_INFO = struct.Struct("=68xI48xQQ12xI")
"""The round trip in microseconds, the bytes acknowledged, the bytes received, and the shortest round trip."""


class Flow:
    """One direction of a connection. Pure."""

    def __init__(self, now: float, moved: int) -> None:
        self.sampled_at, self.moved, self.best_rate = now, moved, 0.0
        self.rates = [0.0] * RECENT_SAMPLES

    def find_window(self, now: float, moved: int, round_trip_s: float) -> int:
        """Take in the bytes moved so far, and return how many bytes may be in flight."""
        self.rates = [*self.rates[1:], (moved - self.moved) / (now - self.sampled_at)]
        self.sampled_at, self.moved, self.best_rate = now, moved, max(self.best_rate, min(self.rates))
        rate = max(*self.rates, LEAST_SHARE * self.best_rate)
        return int(rate * (round_trip_s + max(QUEUE_S, round_trip_s / 4))) + SPARE_BYTES


def borrow_sockets(pid: int) -> "Iterator[tuple[int, socket.socket]]":
    """Yield the inode and a duplicate of each socket of a process; none if the kernel refuses."""
    call = ctypes.CDLL(None).syscall
    process = call(PIDFD_OPEN, pid, 0)
    if process < 0:
        return
    with os.fdopen(process, "rb", buffering=0), suppress(OSError):  # processes end at any moment
        for link in Path(f"/proc/{pid}/fd").iterdir():
            descriptor = call(PIDFD_GETFD, process, int(link.name), 0) if link.is_socket() else -1
            if descriptor >= 0:
                with socket.socket(fileno=descriptor) as duplicate:
                    yield os.fstat(descriptor).st_ino, duplicate


class LinkShare:
    """Limits the TCP connections of processes. The caller is root, or their ancestor."""

    def __init__(self) -> None:
        self.flows: dict[int, tuple[Flow, Flow]] = {}

    def adjust(self, pids: "Iterable[int]") -> None:
        """Set the limits anew; to be called every ``ADJUST_EVERY_S``."""
        known, self.flows = self.flows, {}
        for inode, connection in (borrowed for pid in pids for borrowed in borrow_sockets(pid)):
            if inode not in self.flows:  # a child may have inherited the socket
                with suppress(OSError):  # the socket is not one of TCP
                    self.flows[inode] = _limit_connection(connection, known.get(inode))


def _limit_connection(connection: socket.socket, flows: "tuple[Flow, Flow] | None") -> "tuple[Flow, Flow]":
    info, now = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO.size), time.monotonic()
    round_trip_us, sent, received, shortest_us = TCP_INFO.unpack(info)
    if flows is None or not round_trip_us:
        return Flow(now, sent), Flow(now, received)
    rate = flows[0].find_window(now, sent, shortest_us / 1e6) * 10**6 // round_trip_us
    connection.setsockopt(socket.SOL_SOCKET, SO_MAX_PACING_RATE, min(rate, MOST_OPTION))
    window = flows[1].find_window(now, received, shortest_us / 1e6)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_WINDOW_CLAMP, min(window, MOST_OPTION))
    return flows
