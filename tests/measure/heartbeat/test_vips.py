"""Who holds the VIPs, on a real bridge: machines are network namespaces with an address or two."""

import os
import pickle
import signal
import subprocess
import sys
from collections.abc import Iterator
from typing import IO

import pytest

from tests.patience import HANGS_S
from tuchanka.measure.events.history import read_history
from tuchanka.measure.events.kinds import Event, VipAnnounced, VipHolders
from tuchanka.measure.heartbeat.config import Config, InstanceConfig, Probe, ProxyVip, Reader

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces are root's")]
LAB = f"vips-{os.getpid()}"
NODES = {"tuchanka2a": "192.0.2.11", "tuchanka2b": "192.0.2.12"}
VIP, READING, PROXIES = "192.0.2.103", "192.0.2.104", "192.0.2.105"


def ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True, timeout=HANGS_S, capture_output=True)


@pytest.fixture(scope="module")
def bridge() -> Iterator[str]:
    """A namespace with a bridge, and a namespace for each node."""
    made = [LAB]
    ip("netns", "add", LAB)
    try:
        ip("-n", LAB, "link", "add", "br0", "type", "bridge", "forward_delay", "0")
        ip("-n", LAB, "addr", "add", "192.0.2.254/24", "dev", "br0")
        ip("-n", LAB, "link", "set", "br0", "up")
        for number, (name, address) in enumerate(NODES.items()):
            node, port = f"{LAB}-{name}", f"port{number}"
            ip("netns", "add", node)
            made.append(node)
            ip("-n", LAB, "link", "add", port, "type", "veth", "peer", "name", "host0", "netns", node)
            ip("-n", LAB, "link", "set", port, "master", "br0", "up")
            ip("-n", node, "addr", "add", f"{address}/24", "dev", "host0")
            ip("-n", node, "link", "set", "host0", "up")
        yield LAB
    finally:
        for name in made:
            ip("netns", "del", name)


def record(namespace: str, *, enter: bool = True) -> list[Event]:
    """Run the recorder; when it knows a holder, the VIP comes to the second node as well."""
    instance = InstanceConfig(
        name="krogan2",
        port=1,
        database="heartbeat",
        user="heartbeat",
        password="none",
        primary=VIP,
        readers=(Reader("krogan2s1", READING),),
        probes=tuple(Probe(name, address) for name, address in NODES.items()),
        vip="krogan2",
        proxy_vip=ProxyVip("krogan2-proxy", PROXIES),
    )
    command = [sys.executable, "-W", "error", "-m", "tuchanka.measure.heartbeat"]
    inside = ["ip", "netns", "exec", namespace, *command] if enter else ["unshare", "--net", *command]
    config = Config(run="vips", instances=(instance,), duration_s=None if enter else 3.0)
    with subprocess.Popen(
        inside, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.stdin is not None
        process.stdin.buffer.write(pickle.dumps(config))
        process.stdin.flush()
        assert process.stdout is not None
        assert process.stderr is not None
        lines: list[str] = []
        if enter:
            lines += until_held(process.stdout, ["tuchanka2a"])
            second = f"{LAB}-tuchanka2b"
            ip("-n", second, "addr", "add", f"{VIP}/24", "dev", "host0")
            # With this setting the kernel announces its addresses when its card changes, as IPaddr2 does for a VIP.
            ip("netns", "exec", second, "sysctl", "-qw", "net.ipv4.conf.all.arp_notify=1")
            ip("-n", second, "link", "set", "host0", "address", "02:00:00:00:00:0b")
            lines += until_held(process.stdout, ["tuchanka2a", "tuchanka2b"])
            process.send_signal(signal.SIGTERM)
        out, complaint = process.stdout.readlines(), process.stderr.read()
    assert (process.returncode, complaint) == (0, "")
    return list(read_history([*lines, *out]))


def until_held(out: IO[str], nodes: list[str]) -> Iterator[str]:
    """Yield the recorder's lines up to the one that says that these nodes hold the primary's VIP."""
    for line in out:
        yield line
        (event,) = read_history([line])
        if isinstance(event, VipHolders) and event.vip == "krogan2" and event.nodes == nodes:
            return


@pytest.fixture(autouse=True)
def flush_vips(bridge: str) -> None:
    for name in NODES:
        for address in (VIP, PROXIES):
            ip("-n", f"{bridge}-{name}", "addr", "flush", "to", address)


@pytest.mark.parametrize("answering", [[*NODES], ["tuchanka2a"]])
def test_a_holder_of_the_proxies_vip_counts_only_if_it_answers_pings(bridge: str, answering: list[str]) -> None:
    for name in NODES:
        ip("-n", f"{LAB}-{name}", "addr", "add", f"{PROXIES}/24", "dev", "host0")
        is_deaf = int(name not in answering)
        ip("netns", "exec", f"{LAB}-{name}", "sysctl", "-qw", f"net.ipv4.icmp_echo_ignore_all={is_deaf}")
    ip("-n", f"{LAB}-tuchanka2a", "addr", "add", f"{VIP}/24", "dev", "host0")
    holders = [event for event in record(bridge) if isinstance(event, VipHolders) and event.vip == "krogan2-proxy"]
    assert sorted({node for event in holders for node in event.nodes}) == answering


def test_every_holder_answers_and_an_announcement_is_noted(bridge: str) -> None:
    ip("-n", f"{LAB}-tuchanka2a", "addr", "add", f"{VIP}/24", "dev", "host0")
    events = record(bridge)
    holders = [event for event in events if isinstance(event, VipHolders)]
    assert ["tuchanka2a", "tuchanka2b"] in [event.nodes for event in holders if event.vip == "krogan2"]
    assert {tuple(event.nodes) for event in holders if event.vip == "krogan2s1"} <= {()}
    announced = [event for event in events if isinstance(event, VipAnnounced)]
    assert {(event.vip, event.node) for event in announced} == {("krogan2", "tuchanka2b")}


def test_where_nobody_can_be_asked_nothing_is_said() -> None:
    events = record("", enter=False)
    assert not [event for event in events if isinstance(event, VipHolders | VipAnnounced)]
