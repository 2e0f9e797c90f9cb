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


def render_router(topology: Topology) -> str:
    """Return the shell script that sets the router up, and is safe to repeat. Pure."""
    network = topology.network
    addresses = (
        f"ip address replace {network.find_gateway(subnet)}/{subnet.prefixlen} dev {BRIDGE}\n"
        for subnet in topology.subnets
    )
    return "".join((*addresses, FORWARD))


async def start_router(topology: Topology, enter: Sequence[str]) -> None:
    """Set up routing between a lab's subnets; the command prefix ``enter`` joins the lab's namespace and cgroup."""
    await programs.run([*enter, "sh", "-ec", render_router(topology)], seconds=ANSWER_S)
