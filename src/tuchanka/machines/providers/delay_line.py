"""Holds back the packets that a lab's router forwards: ``python -I delay_line.py DEVICE SECONDS``.

Many hosts' kernels lack netem, so this program does the same with a TUN device: it reads each packet, and writes the
packet back when its time has come. Source: Linux, "Universal TUN/TAP device driver".
"""

import errno
import fcntl
import os
import select
import struct
import sys
import time
from collections import deque
from contextlib import suppress

TUNSETIFF, TUN_WITHOUT_HEADER = 0x400454CA, 0x1001
PACKET_BYTES = 65536
MOST_PACKETS = 20_000
"""Beyond this, the device's own queue fills and drops packets, as a congested link does."""


def delay_packets(device: int, seconds: float) -> None:
    """Return each packet to the device after the delay, until the process is ended."""
    waiting = deque[tuple[float, bytes]]()
    while True:
        left = max(0.0, waiting[0][0] - time.monotonic()) if waiting else None
        if select.select([device] if len(waiting) < MOST_PACKETS else [], [], [], left)[0]:
            waiting.append((time.monotonic() + seconds, os.read(device, PACKET_BYTES)))
        while waiting and waiting[0][0] <= time.monotonic():
            os.write(device, waiting.popleft()[1])


def main(name: str, seconds: str) -> None:
    """Attach to the device, and go on in the background; do nothing if another process has the device."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    try:
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), TUN_WITHOUT_HEADER))
    except OSError as error:
        if error.errno == errno.EBUSY:
            return
        raise
    if os.fork():
        return
    os.setsid()
    for descriptor in range(3):
        os.dup2(os.open(os.devnull, os.O_RDWR), descriptor)
    with suppress(PermissionError):  # a real link doesn't wait for a processor, but the lab works without this
        os.nice(-20)
        os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(os.sched_get_priority_max(os.SCHED_RR)))
    delay_packets(device, float(seconds))


if __name__ == "__main__":
    main(*sys.argv[1:])
