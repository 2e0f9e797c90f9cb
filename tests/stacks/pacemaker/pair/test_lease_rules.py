"""The rules of the lease with real packets, between two network namespaces of the test's own."""

import errno
import os
import select
import socket
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from tests.patience import HANGS_S, until
from tests.stacks.pacemaker.pair.test_local_server import SETTINGS
from tuchanka.machines.providers.linux import enter_network_namespace
from tuchanka.node.pair.lease import TABLE, ZERO, Lease, render_rules
from tuchanka.node.pair.netfilter import has_element, has_table

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")]

LINK, NAME = 5405, TABLE.format(instance=SETTINGS.instance)
VIP = "192.0.2.100"
DEAF = "table inet deaf { chain in { type filter hook input priority 0; meta l4proto udp drop; }; }"


class Side:
    """A network namespace, with a thread in it."""

    def __init__(self, stack: ExitStack, number: int) -> None:
        holder = ["unshare", "--net", "sh", "-c", "echo; cat"]
        self.holder = stack.enter_context(subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self.holder.stdout.readline()
        self.stack, self.address, self.pool = stack, f"192.0.2.{number}", stack.enter_context(ThreadPoolExecutor(1))
        self.call(enter_network_namespace, Path(f"/proc/{self.holder.pid}/ns/net"))

    def call(self, function: Callable[..., Any], *arguments: object) -> Any:
        return self.pool.submit(function, *arguments).result()

    def run(self, *argv: str) -> None:
        self.call(subprocess.check_call, argv)

    def set_up(self) -> None:
        self.run("sh", "-ec", f"ip address add {self.address}/24 dev wire; ip link set wire up")
        assert not self.call(has_table, NAME)
        self.load()
        self.link = self.stack.enter_context(self.call(socket.socket, socket.AF_INET, socket.SOCK_DGRAM))

    def load(self) -> None:
        rules = render_rules(replace(SETTINGS, lease_ms=1500), [LINK]).encode()
        self.call(lambda: subprocess.run(["nft", "-f", "-"], input=rules, check=True))

    def has(self, name: str) -> bool:
        return self.call(has_element, NAME, name, ZERO)


@pytest.fixture
def sides() -> Iterator[tuple[Side, Side]]:
    with ExitStack() as stack:
        first, second = Side(stack, 1), Side(stack, 2)
        first.run("ip", "link", "add", "wire", "type", "veth", "peer", "wire", "netns", str(second.holder.pid))
        first.set_up()
        second.set_up()
        first.run("nft", f"add element inet {NAME} gated {{ {SETTINGS.port} }}")
        yield first, second


def exchange(sides: tuple[Side, Side]) -> bool:
    """Send a packet each way, and say whether the first side has a lease."""
    for sender, receiver in sides, sides[::-1]:
        sender.link.sendto(b"ping", (receiver.address, LINK))
    return sides[0].has("lease")


@pytest.mark.parametrize("deaf", [0, 1])
def test_a_lease_needs_both_directions_and_ends_before_the_peers_record(sides: tuple[Side, Side], deaf: int):
    primary, standby = sides
    until(lambda: exchange(sides))
    sides[deaf].run("nft", DEAF)
    until(lambda: (exchange(sides), standby.has("granted"))[1] is False)
    assert not primary.has("lease")
    sides[deaf].run("nft", "delete table inet deaf")
    until(lambda: exchange(sides))


def test_a_request_waits_for_the_lease_and_its_session_continues(sides: tuple[Side, Side]):
    primary, client = sides
    primary.load()
    assert primary.call(has_element, NAME, "gated", SETTINGS.port.to_bytes(2, "big"))
    with (
        primary.call(socket.create_server, (primary.address, SETTINGS.port)) as server,
        client.call(socket.create_connection, (primary.address, SETTINGS.port), HANGS_S) as asking,
        server.accept()[0] as session,
    ):
        asking.sendall(b"Q")
        session.sendall(b"an earlier answer")
        assert asking.recv(99) == b"an earlier answer"
        session.setblocking(False)
        with pytest.raises(BlockingIOError):
            session.recv(1)
        until(lambda: exchange(sides) and select.select([session], [], [], 0)[0])
        assert session.recv(9) == b"Q"


def test_the_proxies_vip_needs_the_lease_unless_its_node_has_the_sole_copy(sides: tuple[Side, Side]):
    client, holder = sides
    holder.run("ip", "address", "add", f"{VIP}/24", "dev", "wire")

    def run_nft(argv: list[str], _seconds: float, script: str) -> str:
        return subprocess.run(argv, input=script, capture_output=True, text=True, check=False).stderr

    host = Mock(has_table=has_table, has_element=has_element, run_command=run_nft, read_clock=float)
    host.read_corosync_conf.return_value = ""
    copy = Mock(host=host, **{"is_sole.return_value": False})
    lease = Lease(replace(SETTINGS, lease_ms=1500, proxy_vips=("192.0.2.99", VIP)), copy)

    def is_answering() -> bool:
        holder.call(lease.keep)
        with client.call(socket.socket) as asking:
            asking.settimeout(0.2)
            return asking.connect_ex((VIP, 5532)) == errno.ECONNREFUSED

    until(lambda: exchange((holder, client)) and is_answering() and holder.has("vip_gated"))
    until(lambda: not holder.has("lease"))
    assert not is_answering()
    holder.run("nft", f"delete table inet {NAME}")
    assert not is_answering()
    copy.is_sole.return_value = True
    until(is_answering)
