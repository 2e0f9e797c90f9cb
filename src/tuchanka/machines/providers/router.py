"""The router between the subnets of a lab's sites: the lab's own network namespace, with an address in each."""

from collections.abc import Sequence

from tuchanka.machines import programs
from tuchanka.machines.providers.bridge import ANSWER_S, BRIDGE
from tuchanka.topology.types import Topology

FORWARD = """\
cd /proc/sys/net/ipv4
echo 1 > ip_forward
for device in conf/*; do echo 0 > $device/send_redirects; echo 0 > $device/rp_filter; done
"""
KEEP_MAC = f"ip -brief link show {BRIDGE} | {{ read -r _ _ mac _; ip link set {BRIDGE} address $mac; }}\n"
"""The bridge of an earlier version has the MAC address of a port, whose loss would cut off all sites."""
REMOVE_OLD_DELAY = "! ip link show wan0 > /dev/null 2>&1 || ip link delete wan0\n"
"""The router of an earlier version has delayed packets itself, which ``distance`` does now."""


def render_router(topology: Topology) -> str:
    """Return the shell script that sets the router up, and is safe to repeat. Pure."""
    network = topology.network
    addresses = (
        f"ip address replace {network.find_gateway(subnet)}/{subnet.prefixlen} dev {BRIDGE}\n"
        for subnet in topology.subnets
    )
    return "".join((KEEP_MAC, *addresses, REMOVE_OLD_DELAY, FORWARD))


async def start_router(topology: Topology, enter: Sequence[str]) -> None:
    """Route between the subnets; ``enter`` leads into the lab's network namespace and control group."""
    await programs.run([*enter, "sh", "-ec", render_router(topology)], seconds=ANSWER_S)
