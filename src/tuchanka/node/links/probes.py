"""Reads the node's interfaces and gateways, and pings the other machines. Nothing here decides, or starts a process.

A kernel answers a ping however busy its machine is. Sources: raw(7), ip(7), netdevice(7), RFC 792.
"""

import array
import errno
import fcntl
import os
import socket
import struct
from collections.abc import Iterator
from pathlib import Path

from tuchanka.node.links.decision import Device, Greeting, LinkJudge, Round
from tuchanka.node.links.settings import Addresses, LinkSettings, NetworkName

SIOCGIFCONF, SIOCGIFFLAGS, SIOCGIFMTU, SIOCGIFINDEX, IFF_RUNNING = 0x8912, 0x8913, 0x8921, 0x8933, 0x40
IP_PKTINFO, IP_MTU_DISCOVER, IP_PMTUDISC_PROBE = 8, 10, 3
IFREQ_BYTES, MOST_ADDRESSES = 16 + struct.calcsize("LLH3B0L"), 1024
ECHO_REPLY, ECHO, IP_HEADER_BYTES, MOST_PACKETS = 0, 8, 20, 256
PING, MAGIC = struct.Struct("!BxHHH8sB?"), b"tuchanka"
"""The type, the checksum, the identifier, the sequence number, ``MAGIC`` and a ``Greeting``."""


def find_devices(kernel: socket.socket, addresses: Addresses) -> dict[NetworkName, Device]:
    """Return the interface of each address that an interface other than the loopback has."""
    table = array.array("B", bytes(IFREQ_BYTES * MOST_ADDRESSES))
    answer = fcntl.ioctl(kernel, SIOCGIFCONF, struct.pack("iP", len(table), table.buffer_info()[0]))
    rows = struct.iter_unpack(f"16s4x4s{IFREQ_BYTES - 24}x", table[: struct.unpack("iP", answer)[0]])
    labels = ((socket.inet_ntoa(address), label.rstrip(b"\0").partition(b":")[0]) for label, address in rows)
    names = {address: name for address, name in labels if name != b"lo"}

    def ask(request: int, name: bytes, form: str) -> int:
        return int(struct.unpack_from(form, fcntl.ioctl(kernel, request, name.ljust(IFREQ_BYTES, b"\0")), 16)[0])

    devices = {}
    for network, name in ((network, names[address]) for network, address in addresses.items() if address in names):
        try:
            has_carrier = bool(ask(SIOCGIFFLAGS, name, "H") & IFF_RUNNING)
            index, mtu = ask(SIOCGIFINDEX, name, "i"), ask(SIOCGIFMTU, name, "i")
            devices[network] = Device(os.fsdecode(name), has_carrier, index, mtu)
        except OSError as error:
            if error.errno != errno.ENODEV:  # the interface has just been removed
                raise
    return devices


def list_gateways(routes: str, device: str) -> list[str]:
    """Return the gateways of an interface, given the text of /proc/net/route. Pure."""
    gateways = {int(row[2], 16) for row in map(str.split, routes.splitlines()[1:]) if row[0] == device}
    return sorted(socket.inet_ntoa(struct.pack("=I", gateway)) for gateway in gateways if gateway)


def make_ping(sequence: int, greeting: Greeting, packet_bytes: int) -> bytes:
    """Return an echo request, padded with zeros to an IP packet of this size. Pure."""
    rest = (os.getpid() & 0xFFFF, sequence & 0xFFFF, MAGIC, *greeting)
    checksum = -int.from_bytes(PING.pack(ECHO, 0, *rest)) % 0xFFFF
    return PING.pack(ECHO, checksum, *rest).ljust(min(packet_bytes, 0xFFFF) - IP_HEADER_BYTES, b"\0")


class Pinger:
    """Pings one address. Packets that wait for ARP fill a socket's buffer, so no two addresses share a socket."""

    def __init__(self, source: str, target: str) -> None:
        self._source, self._target, self._is_connected = source, target, False
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_ICMP)
        self._socket.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, IP_PMTUDISC_PROBE)

    def send(self, device: Device, packet: bytes) -> None:
        """Send a packet through this interface. A packet that can't be sent shows as a missing answer."""
        way = struct.pack("i4s4x", device.number, socket.inet_aton(self._source))
        try:
            if not self._is_connected:
                self._socket.bind((self._source, 0))
                self._socket.connect((self._target, 0))
                self._is_connected = True
            self._socket.sendmsg([packet], [(socket.IPPROTO_IP, IP_PKTINFO, way)])
        except OSError:
            return

    def receive(self) -> Iterator[tuple[int, Greeting]]:
        """Yield the type and the greeting of each packet that has come from the address."""
        for _ in range(MOST_PACKETS):
            try:
                packet, (sender, _) = self._socket.recvfrom(128)
            except BlockingIOError:
                return
            except OSError:  # an ICMP error about an earlier ping, which is no answer
                continue
            body = packet[4 * (packet[0] & 15) :]
            if sender == self._target and len(body) >= PING.size:
                kind, _, _, _, magic, reach, wants_detour = PING.unpack_from(body)
                if magic == MAGIC:
                    yield kind, Greeting(reach, wants_detour)


class Prober:
    """Pings all machines of the settings, and the gateways of the client network."""

    def __init__(self, settings: LinkSettings) -> None:
        self._settings, self._sequence = settings, 0
        self._kernel = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._pingers: dict[str, Pinger] = {}
        self._nodes = {address: name for name, addresses in settings.nodes.items() for address in addresses.values()}

    def read_round(self) -> Round:
        """Return what has arrived since the last call."""
        answered, greetings = set(), {}
        for address, pinger in self._pingers.items():
            for kind, greeting in pinger.receive():
                if kind == ECHO_REPLY:
                    answered.add(address)
                elif kind == ECHO and address in self._nodes:
                    greetings[self._nodes[address]] = greeting
        devices = find_devices(self._kernel, self._settings.addresses)
        routes = os.fsdecode(Path("/proc/net/route").read_bytes())
        gateways = list_gateways(routes, devices["client"].name) if "client" in devices else []
        return Round(devices, answered, greetings, gateways)

    def send_pings(self, seen: Round, judge: LinkJudge) -> None:
        """Ping each address once. Replication needs full-size packets, so the other nodes get those there."""
        self._sequence += 1
        machines = (*self._settings.nodes.values(), *self._settings.hosts.values())
        targets: dict[str, NetworkName] = dict.fromkeys(seen.gateways, "client")
        targets |= {address: network for addresses in machines for network, address in addresses.items()}
        for address, network in targets.items():
            device, node = seen.devices.get(network), self._nodes.get(address, "")
            if device is None or not device.has_carrier:
                continue
            if address not in self._pingers:
                self._pingers[address] = Pinger(self._settings.addresses[network], address)
            size = device.mtu if node and network == "replication" else 0
            self._pingers[address].send(device, make_ping(self._sequence, judge.greet(node), size))
