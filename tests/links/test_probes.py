"""Whom a node pings, and what it takes for an answer. test_kernel.py has the real sockets."""

import socket
from types import SimpleNamespace

import pytest

from tuchanka.node.links import probes
from tuchanka.node.links.decision import Device, Greeting, LinkJudge, Round
from tuchanka.node.links.settings import LinkSettings

OWN, PEER, WITNESS = ({"replication": f"192.0.2.{last}", "client": f"198.51.100.{last}"} for last in (1, 2, 3))
SETTINGS = LinkSettings("pg1", OWN, {"pg2": PEER}, {"qw": WITNESS}, timeout_s=2)
DEVICES = {"replication": Device("eth0", True, 2, 9000), "client": Device("eth1", True, 3, 1500)}
GREETING, IP_HEADER = Greeting(4, wants_detour=True), b"\x45" + bytes(19)
REQUEST = IP_HEADER + probes.make_ping(1, GREETING, 0)
REPLY = IP_HEADER + b"\0" + REQUEST[21:]


class RawSocket:
    """Records what is sent, and gives out the packets of ``inbox``."""

    def __init__(self) -> None:
        self.options, self.ends, self.sizes, self.inbox = [], [], [], []
        self.setsockopt = lambda *option: self.options.append(option)
        self.bind = self.connect = lambda address: self.ends.append(address[0])
        self.sendmsg = lambda parts, _: self.sizes.append(len(IP_HEADER) + len(parts[0]))

    def recvfrom(self, _: int) -> tuple[bytes, tuple[str, int]]:
        if not self.inbox:
            raise BlockingIOError
        packet, sender = self.inbox.pop(0)
        return packet, (sender, 0)


def ping_twice(monkeypatch: pytest.MonkeyPatch, devices: dict) -> tuple[probes.Prober, dict[str, RawSocket]]:
    made = []
    fake = SimpleNamespace(**vars(socket) | {"socket": lambda *_: made.append(RawSocket()) or made[-1]})
    monkeypatch.setattr(probes, "socket", fake)
    monkeypatch.setattr(probes, "find_devices", lambda *_: {})
    prober = probes.Prober(SETTINGS)
    for _ in range(2):
        prober.send_pings(Round(devices, (), {}), LinkJudge(SETTINGS))
    return prober, {raw.ends[1]: raw for raw in made[1:]}


def test_only_the_peers_replication_address_gets_packets_of_the_full_size(monkeypatch: pytest.MonkeyPatch):
    _, sockets = ping_twice(monkeypatch, DEVICES)
    small = dict.fromkeys((PEER["client"], *WITNESS.values()), 2 * [len(REQUEST)])
    assert {address: raw.sizes for address, raw in sockets.items()} == {PEER["replication"]: [9000, 9000], **small}
    full = sockets[PEER["replication"]]
    assert full.ends == [OWN["replication"], PEER["replication"]]
    assert full.options == [(socket.IPPROTO_IP, probes.IP_MTU_DISCOVER, probes.IP_PMTUDISC_PROBE)]


def test_an_interface_without_a_carrier_sends_nothing(monkeypatch: pytest.MonkeyPatch):
    assert ping_twice(monkeypatch, {"client": Device("eth1", has_carrier=False)})[1] == {}


@pytest.mark.parametrize(
    ("target", "packet", "sender", "is_answer", "greetings"),
    [
        (PEER, REPLY, PEER, True, {}),
        (PEER, REQUEST, PEER, False, {"pg2": GREETING}),
        (WITNESS, REQUEST, WITNESS, False, {}),
        (PEER, REPLY, WITNESS, False, {}),
        (PEER, REPLY[:-1], PEER, False, {}),
        (PEER, REPLY.replace(probes.MAGIC, b"stranger"), PEER, False, {}),
    ],
    ids=["reply", "greeting", "no node", "another sender", "short", "another program"],
)
def test_only_our_own_packets_count(
    monkeypatch: pytest.MonkeyPatch, target: dict, packet: bytes, sender: dict, is_answer: bool, greetings: dict
):
    prober, sockets = ping_twice(monkeypatch, DEVICES)
    sockets[target["client"]].inbox.append((packet, sender["client"]))
    seen = prober.read_round()
    assert ([*seen.answered], seen.greetings) == (is_answer * [target["client"]], greetings)
