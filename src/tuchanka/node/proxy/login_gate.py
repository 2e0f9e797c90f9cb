"""Delays each new connection of PgBouncer until the primary is seen to accept logins.

A crash ends PgBouncer's server connections, so it logs in again within a millisecond, long before a role check fails.
The server would reject that login, and PgBouncer would then disconnect the pool's clients (see ``holding``). So the
kernel drops each SYN and hands it to this module, which sends it on after a ping. Logging is used because more
kernels have it than the verdict ``queue``.

Sources: nft(8), raw(7), linux/netfilter/nfnetlink_log.h, RFC 1071.
"""

import math
import select
import socket
import struct
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import suppress

from tuchanka.node.proxy.bypass import LEASE_S, RENEW_S, BypassError, Nftables
from tuchanka.node.proxy.names import CHECK_ROLE, POOLER_ADDRESS, ProxyNames, Settings
from tuchanka.node.session import accepts_logins

PATIENCE_S, AGAIN_S = 5.0, 0.05
"""If the role check passes for so long while the pings fail, PgBouncer gets the server's own answer."""
PASSED = 6
"""The priority by which the kernel recognises a SYN that was sent on."""
NETLINK_NETFILTER, SOL_NETLINK, NETLINK_NO_ENOBUFS = 12, 270, 5
LOG_CONFIG, REQUEST_WITH_ACK = 0x0401, 5
BIND_GROUP, COPY_PACKETS = struct.pack("HHB3x", 5, 1, 1), struct.pack("HH", 10, 2) + struct.pack("!IB3x", 128, 2)
PAYLOAD, HEADERS = 9, 20
"""The attribute with the packet, and the length of what precedes a message's attributes."""


def render_table(port: int) -> str:
    """Return the table's content. The gate is shut only while the set has the port, so a frozen watch opens it."""
    return f"""
        flags owner
        set shut {{ type inet_service; flags timeout; }}
        chain hand_over {{ meta priority != 0:{PASSED} log group {port} queue-threshold 1 drop; }}
        chain output {{
            type filter hook output priority -300
            ip daddr {POOLER_ADDRESS} tcp flags & (syn | ack) == syn tcp dport @shut jump hand_over
        }}
    """


def list_packets(messages: bytes) -> Iterator[bytes]:
    """Yield the IP packets in the kernel's netlink messages. Pure."""
    while messages:
        (length,) = struct.unpack_from("I", messages)
        attributes, messages = messages[HEADERS:length], messages[(length + 3) & ~3 :]
        while attributes:
            size, kind = struct.unpack_from("HH", attributes)
            if kind == PAYLOAD:
                yield attributes[4:size]
            attributes = attributes[(size + 3) & ~3 :]


def complete_checksum(packet: bytes) -> bytes:
    """Return a SYN with its TCP checksum, which the kernel leaves to the network card. Pure."""
    start = 4 * (packet[0] & 15)
    before, after = packet[: start + 16], packet[start + 18 :]
    covered = packet[12:20] + struct.pack("!HH", socket.IPPROTO_TCP, len(packet) - start) + before[start:] + after
    return before + (-int.from_bytes(covered) % 0xFFFF).to_bytes(2) + after


def open_log(group: int) -> socket.socket:
    """Return a socket that receives the packets of a log group."""
    log = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
    log.setsockopt(SOL_NETLINK, NETLINK_NO_ENOBUFS, 1)  # TCP repeats a lost SYN
    body = struct.pack("!xxH", group) + BIND_GROUP + COPY_PACKETS
    log.send(struct.pack("IHH8x", 16 + len(body), LOG_CONFIG, REQUEST_WITH_ACK) + body)
    if error := -struct.unpack_from("16xi", log.recv(4096))[0]:
        log.close()
        raise OSError(error, f"the log group {group} of netfilter is not available")
    return log


class LoginGate:
    """Pings in a thread of its own, so that a dead primary does not delay the watch."""

    def __init__(self, names: ProxyNames, settings: Settings) -> None:
        self._settings, self._table = settings, f"ip {names.bypass_table}-gate"
        self._address = ""
        self._renewed_at = self._failing_since = self._failed_at = -math.inf
        self._thread = threading.Thread(target=self._pass_on, daemon=True)
        try:
            self._nftables = Nftables()
            self._nftables.run(f"table {self._table} {{{render_table(settings.port)}}}")
            self._sender = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
            self._sender.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, PASSED)
            self._log = open_log(settings.port)
        except (BypassError, OSError) as error:
            sys.stderr.write(f"a crash of the primary can disconnect pooled clients: {error}\n")
        else:
            self._thread.start()

    def steer(self, route: str | None) -> None:
        """Test the node ``route`` before each connection. With ``None``, connections go on to wait in HAProxy."""
        self._address = self._settings.nodes[route] if route else ""
        if self._thread.is_alive() and time.monotonic() > self._renewed_at + RENEW_S:
            shut, self._renewed_at = f"{self._table} shut", time.monotonic()
            self._nftables.run(f"flush set {shut}\nadd element {shut} {{ {self._settings.port} timeout {LEASE_S}s }}")

    def _may_connect(self) -> bool:
        address, began = self._address, time.monotonic()
        if not address or accepts_logins(address, self._settings.server_port, CHECK_ROLE):
            self._failed_at = -math.inf
            return True
        if began > self._failed_at + PATIENCE_S:
            self._failing_since = began
        self._failed_at = time.monotonic()
        return self._failed_at > self._failing_since + PATIENCE_S

    def _pass_on(self) -> None:
        while True:
            messages = self._log.recv(65536)
            while select.select([self._log], [], [], 0)[0]:  # a ping vouches only for the SYNs that came before it
                messages += self._log.recv(65536)
            while not self._may_connect():
                time.sleep(AGAIN_S)
            for packet in list_packets(messages):
                with suppress(PermissionError):  # the bypass drops the first SYN beyond its budget
                    self._sender.sendto(complete_checksum(packet), (POOLER_ADDRESS, 0))
