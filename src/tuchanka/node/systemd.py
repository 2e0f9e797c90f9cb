"""For programs on the nodes: messages to systemd. Source: sd_notify(3)."""

import os
import socket
from contextlib import suppress


def notify_systemd(message: bytes) -> None:
    """Send a message such as ``READY=1``, without waiting for a systemd that hangs."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager, suppress(BlockingIOError):
            manager.sendto(message, socket.MSG_DONTWAIT, address.replace("@", "\0", 1))
