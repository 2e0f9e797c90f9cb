"""A drop-in for units that end for good if they start before the machine has its address. Pure."""

from ipaddress import IPv4Address

from tuchanka.base.files import File

LATE_ADDRESS = "late-address.conf"
WAIT_S = 900
"""After a boot, a unit waits this long for the node's IP address."""
DROP_IN = """\
# A bond, a VLAN or DHCP may bring the address late, even after network-online.target.
[Unit]
Wants=network-online.target
After=network-online.target

[Service]
ExecStartPre=+/bin/sh -c 'until ip -4 -oneline address show to {address} | grep -q .; do sleep 0.5; done'
TimeoutStartSec={seconds}
"""


def wait_for_address(address: IPv4Address) -> File:
    """Return the drop-in that has a unit wait for the address."""
    return File(DROP_IN.format(address=address, seconds=WAIT_S))
