"""The kernel's notifications about an interface, in a network namespace of its own."""

import os
import subprocess
import sys

import pytest

PROGRAM = """
from subprocess import run
from tuchanka.cluster.monitoring.interface import Interface

def ip(*commands):
    run(["ip", "-batch", "-"], input="\\n".join(commands), text=True, check=True)

ip("link add own type veth peer name switch", "link set own up", "link set switch up")
ip("address add 192.0.2.1/24 dev own")
interface = Interface("192.0.2.1")
assert interface.wait(60)
for state in ("down", "up"):
    ip(f"link set switch {state}")
    while interface.has_link != (state == "up"):
        assert interface.wait(60)
ip("address add 192.0.2.2/24 dev own")
assert interface.wait(60)
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_lost_link_and_a_new_address_end_the_sleep():
    if subprocess.run(["unshare", "--net", "ip", "link"], capture_output=True, check=False).returncode:
        pytest.skip("needs network namespaces and iproute2")
    subprocess.run(["unshare", "--net", sys.executable, "-c", PROGRAM], check=True)
