"""Who holds the VIPs: every machine on the lab's network is asked twice a second, by ARP.

A node answers for an address as long as its kernel has it, whatever Pacemaker believes; two answers to one request
are two holders. Where this can't be asked (no right to raw sockets, no Ethernet) nothing is said, and the checker
says that nothing was.

A node whose lease has ended still answers ARP for the proxies' VIP, but drops every IP packet for it. Each machine
that claims that VIP is therefore pinged, and holds it only if it answers.

Source: RFC 826; RFC 5227 for the request without a sender's address, which changes no ARP cache; RFC 792 for pings.
"""

import asyncio
import contextlib
import fcntl
import socket
import struct
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from tuchanka.measure.events.kinds import Event, VipAnnounced, VipHolders
from tuchanka.measure.heartbeat.config import InstanceConfig

ETHERTYPE, IP_ETHERTYPE = 0x0806, 0x0800
REQUEST, REPLY = 1, 2
BROADCAST, NOBODY = b"\xff" * 6, b"\x00" * 6
_HEADER = struct.Struct("!6s6sH")
_BODY = struct.Struct("!HHBBH6s4s6s4s")
_ETHERNET_IPV4 = (1, IP_ETHERTYPE, 6, 4)
ECHO_REQUEST, ECHO_REPLY = 8, 0
_IP = struct.Struct("!BxH4xBBH4s4s")
_ECHO = struct.Struct("!BxH4s6s")
_ECHO_MARK = b"tvip"
"""In place of the identifier and the sequence number."""


@dataclass(frozen=True, slots=True)
class Arp:
    """What an ARP packet says: ``hardware`` has ``address``; it is about ``about``."""

    operation: int
    hardware: str
    address: str
    about: str

    @property
    def gratuitous(self) -> bool:
        """Whether this is a gratuitous ARP announcement."""
        return self.address == self.about


def arp_request(hardware: bytes, address: str) -> bytes:
    """Return the frame that broadcasts the question who has ``address``; ``hardware`` is the asker's."""
    body = _BODY.pack(*_ETHERNET_IPV4, REQUEST, hardware, b"\x00" * 4, NOBODY, socket.inet_aton(address))
    return _HEADER.pack(BROADCAST, hardware, ETHERTYPE) + body


def parse_arp(frame: bytes) -> Arp | None:
    """Read a frame; ``None`` if it is no ARP for IPv4 over Ethernet."""
    if len(frame) < _HEADER.size + _BODY.size:
        return None
    _, _, ethertype = _HEADER.unpack_from(frame)
    *kind, operation, hardware, address, _, about = _BODY.unpack_from(frame, _HEADER.size)
    if ethertype != ETHERTYPE or tuple(kind) != _ETHERNET_IPV4 or operation not in {REQUEST, REPLY}:
        return None
    return Arp(operation, hardware.hex(":"), socket.inet_ntoa(address), socket.inet_ntoa(about))


def build_ping(hardware: bytes, source: str, claim: Arp) -> bytes:
    """Return the frame that pings ``claim.address`` at the machine that has claimed it, from the asker's addresses.

    The reply repeats that machine's hardware address. With a TTL of 1, no other machine can get the request.
    """
    holder, addresses = bytes.fromhex(claim.hardware.replace(":", "")), map(socket.inet_aton, (source, claim.address))
    start, end = (0x45, _IP.size + _ECHO.size, 1, socket.IPPROTO_ICMP), tuple(addresses)
    header = _IP.pack(*start, _compute_checksum(_IP.pack(*start, 0, *end)), *end)
    checksum = _compute_checksum(_ECHO.pack(ECHO_REQUEST, 0, _ECHO_MARK, holder))
    echo = _ECHO.pack(ECHO_REQUEST, checksum, _ECHO_MARK, holder)
    return _HEADER.pack(holder, hardware, IP_ETHERTYPE) + header + echo


def parse_ping_reply(packet: bytes) -> tuple[str, str] | None:
    """Return the IP and hardware addresses that have answered a ``build_ping``; ``None`` for other ICMP packets."""
    if len(packet) != _IP.size + _ECHO.size:
        return None
    *_, address, _ = _IP.unpack_from(packet)
    kind, _, mark, hardware = _ECHO.unpack_from(packet, _IP.size)
    return (socket.inet_ntoa(address), hardware.hex(":")) if (kind, mark) == (ECHO_REPLY, _ECHO_MARK) else None


def _compute_checksum(data: bytes) -> int:
    """Return the Internet checksum (RFC 1071) of an even number of bytes."""
    return -int.from_bytes(data) % 0xFFFF


ASK_EVERY_S = 0.5
FRAME_BYTES = 2048
SIOCGIFADDR = 0x8915  # netdevice(7)
ETHERNET = 1  # ARPHRD_ETHER of linux/if_arp.h


async def watch_vips(instances: Sequence[InstanceConfig], emit: Callable[[Event], None]) -> None:
    """Ask until cancelled, and emit who answered; ends at once where it can't be asked."""
    with _packets(instances[0].hosts[0] if instances else "") as packets:
        if packets is None:
            return
        loop = asyncio.get_running_loop()
        interface, *_, hardware = packets.getsockname()
        replies = socket.socket(socket.AF_INET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_ICMP)

        def ping(claim: Arp) -> None:
            packets.sendto(build_ping(hardware, _find_source(claim.address), claim), (interface, IP_ETHERTYPE))

        round_ = _Round(instances, emit, ping)

        def hear(wire: socket.socket, note: Callable[[bytes, float], None]) -> None:
            with contextlib.suppress(OSError):  # the interface went down: said once, by the next call
                note(wire.recv(FRAME_BYTES), loop.time())

        loop.add_reader(packets, hear, packets, round_.hear)
        loop.add_reader(replies, hear, replies, round_.hear_ping_reply)
        try:
            while True:
                round_.begin(loop.time())
                for address in round_.addresses:
                    with contextlib.suppress(OSError):  # the network is gone, or busy: no machine answers then
                        packets.send(arp_request(hardware, address))
                await asyncio.sleep(ASK_EVERY_S)
                round_.end()
        finally:
            loop.remove_reader(packets)
            loop.remove_reader(replies)
            replies.close()


def _is_vip(instance: InstanceConfig) -> bool:
    return len(instance.hosts) == 1 and instance.attributes == "any" and not instance.is_pooled


class _Round:
    """One request for every address, and what was heard since. No I/O."""

    def __init__(
        self, instances: Sequence[InstanceConfig], emit: Callable[[Event], None], ping: Callable[[Arp], None]
    ) -> None:
        self._emit, self._ping = emit, ping
        self._nodes = {probe.address: probe.node for one in instances for probe in one.probes}
        self._vips = {
            address: (one.name, name)
            for one in instances
            for name, address in (
                *([(one.vip or one.name, one.primary)] if one.vip or _is_vip(one) else []),
                *((each.vip, each.address) for each in one.readers),
            )
        }
        self._pinged = {vip.address: (one.name, vip.name) for one in instances if (vip := one.proxy_vip)}
        self._vips |= self._pinged
        self._names: dict[str, str] = {}
        self._due = 0.0
        self._heard: dict[str, dict[str, float]] = {}

    @property
    def addresses(self) -> tuple[str, ...]:
        """Every address to ask for; the nodes' own tell whose hardware it is."""
        return (*self._nodes, *self._vips)

    def begin(self, now: float) -> None:
        self._due, self._heard = now, {}

    def hear(self, frame: bytes, now: float) -> None:
        said = parse_arp(frame)
        if said is None:
            return
        if said.address in self._nodes:
            self._names[said.hardware] = self._nodes[said.address]
        if said.address not in self._vips:
            return
        if said.gratuitous:
            instance, vip = self._vips[said.address]
            self._emit(VipAnnounced(now, instance, vip, self._name(said.hardware)))
        elif said.operation == REPLY and said.address in self._pinged:
            self._ping(said)
        elif said.operation == REPLY:
            self._heard.setdefault(said.address, {})[said.hardware] = now

    def hear_ping_reply(self, packet: bytes, now: float) -> None:
        if reply := parse_ping_reply(packet):
            address, hardware = reply
            self._heard.setdefault(address, {})[hardware] = now

    def end(self) -> None:
        for address, (instance, vip) in self._vips.items():
            heard = self._heard.get(address, {})
            nodes = sorted({self._name(hardware) for hardware in heard})
            self._emit(VipHolders(max(heard.values(), default=self._due), instance, vip, self._due, nodes))

    def _name(self, hardware: str) -> str:
        return self._names.get(hardware, hardware)


@contextmanager
def _packets(address: str) -> Iterator[socket.socket | None]:
    """Open a socket for ARP on the interface by which ``address`` is reached; None where there is none to be had."""
    name = _interface_to(address) if address else None
    try:
        packets = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.htons(ETHERTYPE))
    except PermissionError:
        yield None
        return
    with packets:
        if name is not None:
            packets.bind((name, ETHERTYPE))
        yield packets if name is not None and packets.getsockname()[3] == ETHERNET else None


def _find_source(address: str) -> str:
    """Return the address from which ``address`` is spoken to, or raise ``OSError``. Nothing is sent."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((address, 9))
        return str(probe.getsockname()[0])


def _interface_to(address: str) -> str | None:
    """Return the interface that has the address from which ``address`` is spoken to. Nothing is sent."""
    try:
        own = socket.inet_aton(_find_source(address))
    except OSError:
        return None
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        for _, name in socket.if_nameindex():
            with contextlib.suppress(OSError):  # an interface without an address
                if fcntl.ioctl(probe, SIOCGIFADDR, struct.pack("256s", name.encode()))[20:24] == own:
                    return name
    return None
