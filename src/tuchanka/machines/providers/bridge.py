"""The network of a lab: a bridge in a network namespace of its own, and what it loses on purpose."""

import hashlib
import json
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from types import MappingProxyType

from tuchanka.machines import programs
from tuchanka.machines.base import BMC, CLIENT, Cut
from tuchanka.node.links.settings import NETWORKS, NetworkName
from tuchanka.topology.links import list_links
from tuchanka.topology.types import Topology

BRIDGE, CLIENT_BRIDGE = "br0", "br-client"
SECOND_PORT = "vc-"
"""How the port of a machine's second cable begins."""
NAMESPACES = Path("/run/netns")
PORT, BMC_PORT = "vb-", "bm-"
PORT_LONGEST = 15
"""Letters in a port's name: IFNAMSIZ in netdevice(7), less the closing NUL."""
NAME_LONGEST = 30
"""Letters in the name of a machine, which is in the paths of its sockets: unix(7) has room for 107."""


def interface(machine: str) -> str:
    """Return the bridge's port that a machine hangs on, or the machine's BMC (``bmc_of``)."""
    name = machine.removesuffix(BMC)
    return port_name(PORT if name == machine else BMC_PORT, name)


def port_name(begin: str, machine: str) -> str:
    """Return ``begin`` and the machine's name; where Linux has no room for that, its first letters and a hash."""
    room = PORT_LONGEST - len(begin)
    if len(machine) <= room:
        return f"{begin}{machine}"
    return f"{begin}{machine[: room - 5]}{hashlib.sha256(machine.encode()).hexdigest()[:5]}"


async def _ip(*arguments: str, check: bool = True) -> int:
    return (await programs.run(["ip", *arguments], seconds=ANSWER_S, check=check)).status


def namespace_file(namespace: str) -> Path:
    """Return the file that holds a network namespace, as ip-netns(8) keeps them."""
    return NAMESPACES / namespace


def _derive_mac(host: IPv4Address) -> str:
    """Without its own MAC address, a bridge has the lowest of its ports, and each change stalls open connections."""
    return f"02:00:{host.packed.hex(':')}"


async def make_network(name: str, subnet: IPv4Network, host: IPv4Address) -> None:
    """Make the namespace called ``name`` and its bridge, which has the host side's address; safe to repeat."""
    # A namespace without its bridge is left by an interrupted call; so is a file that isn't a mount.
    if await _ip("-n", name, "link", "show", BRIDGE, check=False) != 0:
        await remove_network(name)
        await _ip("netns", "add", name)
        await _ip("-n", name, "link", "set", "lo", "up")
        await _ip(
            "-n", name, "link", "add", BRIDGE, "address", _derive_mac(host), "type", "bridge", "forward_delay", "0"
        )
    await _ip("-n", name, "addr", "replace", f"{host}/{subnet.prefixlen}", "dev", BRIDGE)
    await _ip("-n", name, "link", "set", BRIDGE, "up")


async def make_bridge(name: str, bridge: str) -> None:
    """Make another bridge in the namespace, without an IPv4 address; safe to repeat."""
    if await _ip("-n", name, "link", "show", bridge, check=False) != 0:
        await _ip("-n", name, "link", "add", bridge, "type", "bridge", "forward_delay", "0")
    await _ip("-n", name, "link", "set", bridge, "up")


async def make_client_network(name: str, subnet: IPv4Network, host: IPv4Address) -> None:
    """Make the client network's bridge in the namespace; safe to repeat."""
    await make_bridge(name, CLIENT_BRIDGE)
    await _ip("-n", name, "link", "set", CLIENT_BRIDGE, "address", _derive_mac(host))
    await _ip("-n", name, "addr", "replace", f"{host}/{subnet.prefixlen}", "dev", CLIENT_BRIDGE)


FORWARD = """\
cd /proc/sys/net/ipv4
echo 1 > ip_forward
for device in conf/*; do echo 0 > $device/send_redirects; echo 0 > $device/rp_filter; done
"""


async def start_router(topology: Topology, enter: Sequence[str]) -> None:
    """Give the bridge an address in each site's subnet, and route between them; safe to repeat.

    The command prefix ``enter`` joins the lab's namespace and cgroup.
    """
    addresses = "".join(
        f"ip address replace {topology.network.find_gateway(subnet)}/{subnet.prefixlen} dev {BRIDGE}\n"
        for subnet in topology.subnets
    )
    await programs.run([*enter, "sh", "-ec", addresses + FORWARD], seconds=ANSWER_S)


async def remove_network(name: str) -> None:
    """Remove the namespace, and with it every device in it; safe to repeat."""
    file = namespace_file(name)
    if file.exists() and await _ip("netns", "del", name, check=False) != 0:
        file.unlink(missing_ok=True)


# --- Who can't hear whom: cuts become nftables rules at the lab's bridge, one table a cut's name
#
# The rules are in the lab's own network namespace. They match the bridge's ports by name, so that they go for
# whatever address a machine has at the moment, and hold when a machine is switched off and on. A table of its own for
# each name lets faults of several clusters be there at the same time, and a later command find what a killed one has
# left.
#
# Source: nft(8), "bridge address family"; `ip netns exec` would mount a /sys of its own for nothing: it is nsenter.

TABLE_PREFIX = "tuchanka."
TABLE_NAME = re.compile(r"[a-z0-9][a-z0-9.-]*")
ANSWER_S = 10.0
Addresses = Mapping[str, str]
"""Each machine of a routed lab, and ``CLIENT`` → its addresses, as nft takes them."""
ON_ONE_LINK: Addresses = MappingProxyType({})


Ports = Mapping[str, Mapping[NetworkName, str]]
"""Each machine on the client network → its port on each of its networks."""
ONE_NETWORK: Ports = MappingProxyType({})


def list_ports(topology: Topology) -> Ports:
    """Return the ports of the machines that are on the client network. Pure."""
    links = {machine.name: list_links(topology, machine) for machine in topology.machines}
    return {
        name: dict(zip(networks, (interface(name), port_name(SECOND_PORT, name)), strict=False))
        for name, networks in links.items()
        if "client" in networks
    }


def find_routed_addresses(topology: Topology) -> Addresses:
    """Return the addresses by which packets are recognised that pass the lab's router; none without a router."""
    if len(topology.subnets) == 1:
        return ON_ONE_LINK
    gateways = ", ".join(str(topology.network.find_gateway(subnet)) for subnet in topology.subnets)
    return {machine.name: str(machine.address) for machine in topology.machines} | {CLIENT: f"{{ {gateways} }}"}


def render_cuts(name: str, cuts: Sequence[Cut], routed: Addresses = ON_ONE_LINK, wiring: Ports = ONE_NETWORK) -> str:
    """Return the input for nft that puts the cuts in force under a name, in place of what was there. Pure."""
    chains: dict[str, list[str]] = {"forward": [], "input": [], "output": []}
    for cut in cuts:
        share = "" if cut.loss_percent == 100 else f"numgen random mod 100 < {cut.loss_percent} "
        ports = [""] if cut.tcp_port is None else [f"tcp dport {cut.tcp_port} ", f"tcp sport {cut.tcp_port} "]
        for hook, where in _match_networks(cut, routed, wiring):
            chains[hook] += [f"{where} {port}{share}drop" for port in ports]
    table = f"table bridge {TABLE_PREFIX}{name}"
    lines = [table, f"delete {table}", f"{table} {{"]
    for hook, rules in chains.items():
        if rules:
            lines += [f"  chain {hook} {{", f"    type filter hook {hook} priority 0;"]
            lines += [*(f"    {rule}" for rule in rules), "  }"]
    return "\n".join([*lines, "}", ""])


def _match_networks(cut: Cut, routed: Addresses, wiring: Ports) -> Iterator[tuple[str, str]]:
    """Yield the hooks and matches on each network that both ends are on. The clients are on every network."""
    ends = {CLIENT: dict.fromkeys(NETWORKS, ""), **wiring}
    source, destination = (ends.get(end, {NETWORKS[0]: interface(end)}) for end in (cut.source, cut.destination))
    for network in NETWORKS:
        if cut.network in {None, network} and network in source and network in destination:
            yield from _match(cut, routed, f'iifname "{source[network]}"', f'oifname "{destination[network]}"')


def _match(cut: Cut, routed: Addresses, source: str, destination: str) -> Iterator[tuple[str, str]]:
    """Yield each hook of the bridge that such a frame passes, and the match.

    The clients and the router are on the bridge itself. A routed packet shows only one port at a time, so its other
    end is known by its address; the second rule is for a packet to a VIP, and must not lose a share once more.
    """
    if cut.destination == CLIENT:
        yield "input", source + (f" ip daddr {routed[CLIENT]}" if routed else "")
    elif cut.source == CLIENT:
        yield "output", destination + (f" ip saddr {routed[CLIENT]}" if routed else "")
    else:
        yield "forward", f"{source} {destination}"
        if cut.source in routed and cut.destination in routed:
            yield "input", f"{source} ip daddr {routed[cut.destination]}"
            if cut.loss_percent == 100:
                yield "output", f"{destination} ip saddr {routed[cut.source]}"


class BridgeTraffic:
    """The capability ``Traffic`` of a lab."""

    def __init__(self, namespace: Path, routed: Addresses = ON_ONE_LINK, wiring: Ports = ONE_NETWORK) -> None:
        """``namespace`` is the file of the lab's network namespace."""
        self.namespace, self.routed, self.wiring = namespace, routed, wiring

    async def block(self, name: str, cuts: Sequence[Cut]) -> float:
        """Put the cuts in force, all at the same moment."""
        if not TABLE_NAME.fullmatch(name):
            raise ValueError(f"{name!r} is not a valid name for an nftables table")
        await self._do("nft", "--file", "-", stdin=render_cuts(name, cuts, self.routed, self.wiring))
        return time.monotonic()

    async def unblock(self, name: str | None = None) -> None:
        """Remove the tables."""
        for one in await self.blocked():
            if name in {None, one}:
                await self._do("nft", "delete", "table", "bridge", f"{TABLE_PREFIX}{one}")

    async def blocked(self) -> tuple[str, ...]:
        """Return the names of the tables."""
        if not self.namespace.exists():
            return ()
        seen = json.loads(await self._do("nft", "--json", "list", "tables", "bridge"))["nftables"]
        names = [entry["table"]["name"] for entry in seen if "table" in entry]
        return tuple(name.removeprefix(TABLE_PREFIX) for name in names if name.startswith(TABLE_PREFIX))

    async def _do(self, *words: str, stdin: str = "") -> str:
        command = ["nsenter", f"--net={self.namespace}", "--", *words]
        return (await programs.run(command, stdin=stdin.encode(), seconds=ANSWER_S)).stdout
