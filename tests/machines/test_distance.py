"""The distance between sites, on a lab's real bridge with network namespaces in place of machines."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.lab import wait_for
from tests.topologies import spell_out_example
from tuchanka.machines.base import Cut
from tuchanka.machines.providers import cgroups
from tuchanka.machines.providers.bridge import BRIDGE
from tuchanka.machines.providers.delay_line import Queue
from tuchanka.machines.providers.distance import Line, render_port
from tuchanka.machines.providers.provider import LabProvider, remove
from tuchanka.topology.load import parse

ROUND_TRIP_MS, MBIT, ADDED_MS = 200, 40, 300
PAIR = spell_out_example("pair").replace("tuchanka2a", "one").replace("tuchanka2b", "two")
DISTANT = PAIR.replace("[network]", f"[network]\nround_trip_ms = {ROUND_TRIP_MS}\nbandwidth_mbit = {MBIT}")
DISTANT = DISTANT.replace('site = "dc3"', 'site = "dc1"')
ROUTED = DISTANT.replace("[sites.dc2]", '[sites.dc2]\nsubnet = "192.168.87.0/24"').replace("88.12", "87.12")
RECEIVE = """
import socket
server = socket.create_server(("", 9000))
print(flush=True)
print(len(server.accept()[0].makefile("rb").read()))
"""
SEND = """
import socket, sys, time
client, began = socket.create_connection((sys.argv[1], 9000)), time.monotonic()
client.sendall(bytes(int(sys.argv[2])))
client.shutdown(socket.SHUT_WR)
client.recv(1)
print(time.monotonic() - began)
"""
KNOCK = """
import socket, sys, time
def knock():
    with socket.socket() as client:
        client.settimeout(5)
        began = time.monotonic()
        try:
            client.connect((sys.argv[1], 9))
        except ConnectionRefusedError:
            return 1000 * (time.monotonic() - began)
print(min(knock() for _ in range(5)))
"""
on_a_bridge = pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root")


def test_frames_wait_for_the_link_and_a_full_queue_drops_them():
    queue = Queue(delay_s=5, rate=8, queue_s=3)
    for frame in (b"aa", b"bb", b"cc"):
        queue.add(frame, now=0)
    assert [queue.take_arrived(now) for now in (6, 7, 8, 9, 100)] == [[], [b"aa"], [], [b"bb"], []]


def test_a_kernel_with_netem_needs_no_process():
    script = render_port("one", Line(0.005, 200_000_000), 0.1, has_netem=True)
    assert "delay_line" not in script
    assert [line.partition("parent ")[2] for line in script.splitlines() if "netem" in line] == [
        "1:2 netem limit 5250 delay 105000us rate 200000000bit",
        "1:1 netem limit 100000 delay 100000us",
    ]


class Wires:
    """A lab's network, in which each machine is a process with a network namespace of its own."""

    def __init__(self, folder: Path, text: str) -> None:
        self.topology = parse(text, "distant.toml")
        self.provider = LabProvider(folder, self.topology, 5, dict)
        self.machines: dict[str, subprocess.Popen[bytes]] = {}

    def boot(self, name: str) -> None:
        """Give a machine a new port, as each boot does."""
        if name in self.machines:
            self.run("", "ip", "link", "delete", f"vb-{name}")
        else:
            argv = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
            self.machines[name] = started = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            assert started.stdout
            started.stdout.readline()
        peer = f"peer name host0 netns {self.machines[name].pid}"
        self.run("", "sh", "-ec", f"ip link add vb-{name} up master {BRIDGE} type veth {peer}")
        gateway = self.topology.network.find_gateway(self.topology.subnet_of(name))
        address = f"ip address add {self.locate(name)}/24 dev host0"
        self.run(name, "sh", "-ec", f"{address}; ip link set host0 up; ip route add default via {gateway}")
        if self.topology.network.has_distance:
            wait_for(
                lambda: "htb" in self.run("", "tc", "qdisc", "show", "dev", f"vb-{name}"), "the shaping", every=0.2
            )

    def locate(self, name: str) -> str:
        return str(self.topology.machine(name).address)

    def enter(self, name: str, *argv: str) -> list[str]:
        """Return a command for a machine, or without a name for the lab's clients."""
        return (
            ["nsenter", f"--net=/proc/{self.machines[name].pid}/ns/net", *argv]
            if name
            else self.provider.inside(argv)
        )

    def run(self, name: str, *argv: str) -> str:
        return subprocess.check_output(self.enter(name, *argv), text=True, timeout=120)

    def ping(self, source: str, destination: str) -> float:
        """Return the shortest of some round trips, in whole hundreds of milliseconds."""
        return float(self.run(source, sys.executable, "-IS", "-c", KNOCK, self.locate(destination))) // 100 * 100


@pytest.fixture
def wires(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Wires]:
    made = Wires(tmp_path, request.param)
    try:
        asyncio.run(made.provider.prepare())
        for machine in made.topology.machines:
            made.boot(machine.name)
        yield made
    finally:
        for process in made.machines.values():
            process.communicate()
        asyncio.run(cgroups.kill(made.provider.paths.group))
        asyncio.run(remove(made.provider.paths))


@pytest.mark.slow
@on_a_bridge
@pytest.mark.parametrize("wires", [DISTANT, ROUTED], ids=["one subnet", "routed"], indirect=True)
def test_sites_stay_apart_after_a_boot_and_a_fault(wires: Wires):
    network = wires.provider.network
    assert (wires.ping("one", "two"), wires.ping("one", "witness"), wires.ping("", "two")) == (ROUND_TRIP_MS, 0, 0)
    asyncio.run(network.delay("two", ADDED_MS))
    asyncio.run(wires.provider.prepare())
    assert (wires.ping("one", "two"), wires.ping("", "two")) == (ROUND_TRIP_MS + ADDED_MS, ADDED_MS)
    asyncio.run(network.undelay("two"))
    assert (wires.ping("one", "two"), wires.ping("", "two")) == (ROUND_TRIP_MS, 0)
    assert len(wires.run("", "ip", "tuntap").splitlines()) in {0, 3}
    wires.boot("two")
    assert wires.ping("two", "one") == ROUND_TRIP_MS

    size = 10 << 20
    with subprocess.Popen(wires.enter("two", sys.executable, "-c", RECEIVE), stdout=subprocess.PIPE) as receiver:
        try:
            assert receiver.stdout
            receiver.stdout.readline()
            seconds = float(wires.run("one", sys.executable, "-c", SEND, wires.locate("two"), str(size)))
            assert int(receiver.communicate(timeout=60)[0]) == size
        finally:
            receiver.kill()
    assert seconds >= 8 * size / (MBIT * 10**6)

    asyncio.run(network.block("cut", [Cut("one", "two")]))
    with pytest.raises(subprocess.CalledProcessError):
        wires.ping("one", "two")


@pytest.mark.slow
@on_a_bridge
@pytest.mark.parametrize("wires", [PAIR], ids=["near"], indirect=True)
def test_the_fault_latency_leaves_nothing_behind(wires: Wires):
    asyncio.run(wires.provider.network.delay("two", ADDED_MS))
    assert (wires.ping("one", "two"), wires.ping("one", "witness")) == (ADDED_MS, 0)
    asyncio.run(wires.provider.network.undelay("two"))
    assert wires.ping("one", "two") == 0
    wait_for(lambda: not cgroups.processes(wires.provider.paths.group), "the end of the delay line")
