"""A lab's router, in a network namespace without machines."""

import asyncio
import os
import subprocess
from ipaddress import IPv4Address, IPv4Network

import pytest

from tuchanka.machines.providers.bridge import BRIDGE, make_network, remove_network

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root")]

PLUG = f"ip link add port address 02:00:00:00:00:01 master {BRIDGE} type veth"
SHOW = f"ip -brief link show {BRIDGE}"


def test_a_new_bridge_keeps_its_mac_address_when_a_machine_is_plugged_in() -> None:
    name = f"test-bridge-{os.getpid()}"
    try:
        asyncio.run(make_network(name, IPv4Network("10.77.0.0/24"), IPv4Address("10.77.0.254")))
        show = ["ip", "netns", "exec", name, "sh", "-ec", f"{SHOW}\n{PLUG}\n{SHOW}"]
        before, after = subprocess.check_output(show, text=True).splitlines()
    finally:
        asyncio.run(remove_network(name))
    assert before.split()[2] == after.split()[2]
