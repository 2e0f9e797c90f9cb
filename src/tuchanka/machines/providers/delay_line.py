"""Delays the frames for a port of a lab's bridge: ``python -I delay_line.py DEVICE PORT SECONDS RATE QUEUE_SECONDS``.

Many hosts' kernels lack netem, so this program does the same with a TAP device: it reads each frame, and sends the
frame through the port when its time has come. ``RATE`` is in bits per second, and 0 for no limit. The frames keep
their offloads, so a bulk transfer needs one read for 64 kB. The program ends when its device is deleted.

Sources: Linux, "Universal TUN/TAP device driver"; packet(7).
"""

import errno
import fcntl
import os
import select
import socket
import struct
import sys
import time
from collections import deque
from contextlib import suppress

TUNSETIFF, TAP_WITH_OFFLOAD_HEADER = 0x400454CA, 0x5002
TUNSETOFFLOAD, CHECKSUMS_AND_TCP_SEGMENTS = 0x400454D0, 0x0F
SOL_PACKET, PACKET_VNET_HDR = 263, 15
OFFLOAD_HEADER_BYTES, FRAME_BYTES = 10, 1 << 17
UNCLASSIFIED = 0x10000
"""The priority with which a frame passes the port's htb, whose handle is 1:, without being diverted again."""
MOST_BYTES = 64 << 20
LOST_AT_THE_PORT = frozenset({errno.ENODEV, errno.ENXIO, errno.ENETDOWN, errno.ENOBUFS, errno.EAGAIN})
"""The machine is off, its link is down, or it takes no more frames."""


class Queue:
    """The frames that are under way. A frame that would wait longer than ``queue_s`` for the link is dropped."""

    def __init__(self, delay_s: float, rate: int, queue_s: float) -> None:
        self.delay_s, self.rate, self.queue_s = delay_s, rate, queue_s
        self.frames = deque[tuple[float, bytes]]()
        self.busy_until, self.size = 0.0, 0

    def add(self, frame: bytes, now: float) -> None:
        """Accept a frame, unless the link is congested."""
        if self.busy_until - now > self.queue_s or self.size > MOST_BYTES:
            return
        self.busy_until = max(self.busy_until, now) + (8 * len(frame) / self.rate if self.rate else 0)
        self.frames.append((self.busy_until + self.delay_s, frame))
        self.size += len(frame)

    def take_arrived(self, now: float) -> list[bytes]:
        """Remove and return the frames whose time has come."""
        arrived = []
        while self.frames and self.frames[0][0] <= now:
            arrived.append(self.frames.popleft()[1])
        self.size -= sum(map(len, arrived))
        return arrived


def delay_frames(device: int, sender: socket.socket, port: str, queue: Queue) -> None:
    """Send each frame of the device through the port, which is found by its name because each boot replaces it."""
    while True:
        left = max(0.0, queue.frames[0][0] - time.monotonic()) if queue.frames else None
        if select.select([device], [], [], left)[0]:
            queue.add(os.read(device, FRAME_BYTES), time.monotonic())
        for frame in queue.take_arrived(time.monotonic()):
            (protocol,) = struct.unpack_from("!H", frame, OFFLOAD_HEADER_BYTES + 12)
            try:
                sender.sendto(frame, (port, protocol))
            except OSError as error:
                if error.errno not in LOST_AT_THE_PORT:
                    raise


def main(name: str, port: str, seconds: str, rate: str, queue_seconds: str) -> None:
    """Create the device, and go on in the background; do nothing if another process has the device."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    try:
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), TAP_WITH_OFFLOAD_HEADER))
    except OSError as error:
        if error.errno == errno.EBUSY:
            return
        raise
    fcntl.ioctl(device, TUNSETOFFLOAD, CHECKSUMS_AND_TCP_SEGMENTS)
    sender = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK)
    sender.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    sender.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, UNCLASSIFIED)
    if os.fork():
        return
    os.setsid()
    for descriptor in range(3):
        os.dup2(os.open(os.devnull, os.O_RDWR), descriptor)
    with suppress(PermissionError):  # a real link doesn't wait for a processor, but the lab works without this
        os.nice(-20)
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(os.sched_get_priority_max(os.SCHED_RR)))
    delay_frames(device, sender, port, Queue(float(seconds), int(rate), float(queue_seconds)))


if __name__ == "__main__":
    main(*sys.argv[1:])
