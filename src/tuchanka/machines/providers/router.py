"""The router between the subnets of a lab's sites: the lab's own network namespace, with an address in each."""

import sys
from collections.abc import Sequence
from pathlib import Path

from tuchanka.machines import programs
from tuchanka.machines.providers.bridge import ANSWER_S, BRIDGE
from tuchanka.topology.types import Topology

LINE, TABLE = "wan0", 100
"""The device that delays forwarded packets, and the routing table that leads to it."""
FORWARD = """\
cd /proc/sys/net/ipv4
echo 1 > ip_forward
for device in conf/*; do echo 0 > $device/send_redirects; echo 0 > $device/rp_filter; done
"""
KEEP_MAC = f"ip -brief link show {BRIDGE} | {{ read -r _ _ mac _; ip link set {BRIDGE} address $mac; }}\n"
"""Otherwise a bridge has the lowest MAC address of its ports, and the loss of that machine cuts off all sites."""
DELAY = f"""\
ip link show {LINE} > /dev/null 2>&1 || ip tuntap add {LINE} mode tun
ip link set {LINE} up txqueuelen 5000
"$@"
ip route replace default dev {LINE} table {TABLE}
[ -n "$(ip rule show table {TABLE})" ] || ip rule add iif {BRIDGE} table {TABLE}
"""


def render_router(topology: Topology) -> str:
    """Return the shell script that sets the router up, and is safe to repeat. Its arguments start the delay. Pure."""
    network = topology.network
    addresses = (
        f"ip address replace {network.find_gateway(subnet)}/{subnet.prefixlen} dev {BRIDGE}\n"
        for subnet in topology.subnets
    )
    return "".join((KEEP_MAC, *addresses, DELAY if network.round_trip_ms else "", FORWARD))


async def start_router(topology: Topology, enter: Sequence[str]) -> None:
    """Route between the subnets; ``enter`` leads into the lab's network namespace and control group."""
    program = str(Path(__file__).with_name("delay_line.py"))
    delay = (sys.executable, "-I", program, LINE, str(topology.network.round_trip_ms / 2000))
    await programs.run([*enter, "sh", "-ec", render_router(topology), "router", *delay], seconds=ANSWER_S)
