"""The keeper's block covers each of Corosync's links: real nftables, in a network namespace of the test."""

import os
import shutil
import subprocess

import pytest

from tuchanka.node.pair.firewall import RULES, list_link_ports

SEND = """
ip link add one up type veth peer name two; ip link set two up; ip address add 192.0.2.1/24 dev one; nft -f -
for port; do if echo > /dev/udp/192.0.2.2/$port; then echo $port; fi; done
"""


def test_links_have_their_default_ports_or_chosen_ports():
    text = "  ring0_addr: a\n ring2_addr : b\n# ring3_addr: c\n\tmcastport: 7000\nmcastport: 99999\n"
    assert (list_link_ports(""), list_link_ports(text)) == ([5405], [5405, 5407, 7000])


@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("nft"), reason="needs root and nftables")
def test_only_the_links_are_blocked():
    command = ["unshare", "--net", "bash", "-ec", SEND, "send", "5405", "5406", "5407"]
    rules = RULES.format(links="5405 timeout 1h, 5407 timeout 1h")
    assert subprocess.check_output(command, input=rules, text=True, stderr=subprocess.DEVNULL) == "5406\n"
