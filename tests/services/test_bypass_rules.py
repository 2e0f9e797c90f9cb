"""When the watch opens the bypass, and which of PgBouncer's sockets it aborts."""

import re
from unittest.mock import Mock

import pytest

from tests.services.fake_proxy import SETTINGS
from tests.stepped_time import SteppedTime
from tuchanka.node.proxy import bypass
from tuchanka.node.proxy.haproxy import Answer, Worker
from tuchanka.node.proxy.names import POOLER_ADDRESS, ProxyNames

TARGET = f"{POOLER_ADDRESS}:{SETTINGS.port}"


def show_socket(port: int, state: str = "ESTAB", *, is_relayed: bool = False) -> str:
    """Return what ``ss -Htn`` prints for a connection of PgBouncer."""
    own = f"{SETTINGS.address}:{port}"
    return f"{state} 0 0 {own} {TARGET}\n" + is_relayed * f"ESTAB 0 0 {TARGET} {own}\n"


class Kernel:
    """``listings`` has the next answers of ss, of which the last is repeated."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.effects, self.listings, self.time = list[str](), [""], SteppedTime(monkeypatch, bypass)
        for name in ("check_socket_kill", "set_source"):
            monkeypatch.setattr(bypass, name, Mock())
        monkeypatch.setattr(bypass, "Nftables", lambda: Mock(run=self._run_nft))
        monkeypatch.setattr(bypass, "run_tool", self._run_ss)
        monkeypatch.setattr(bypass, "tell_haproxy", lambda _, command: self.effects.append(command))
        self.bypass = bypass.Bypass(ProxyNames("shop"), SETTINGS, "pg1")

    def steer(self, route: str, *primaries: str, relayed: int = 0) -> list[str]:
        self.effects = []
        self.bypass.steer(Worker(1, dict.fromkeys(primaries, Answer.PRIMARY), relayed=relayed), route)
        return self.effects

    def _run_nft(self, script: str) -> None:
        nodes = [node for node, address in SETTINGS.nodes.items() if f": {address} " in script]
        self.effects.append(f"open {nodes[0]}" if nodes else "close")

    def _run_ss(self, *argv: str) -> str:
        if "--kill" in argv:
            self.effects += sorted(f"kill {port}" for port in re.findall(r"sport = :(\d+)", argv[-1]))
            return ""
        return self.listings.pop(0) if self.listings[1:] else self.listings[0]


@pytest.fixture
def kernel(monkeypatch: pytest.MonkeyPatch) -> Kernel:
    return Kernel(monkeypatch)


@pytest.mark.parametrize("primaries", [(), ("pg1", "pg2")])
def test_the_bypass_is_renewed_for_a_sole_primary_and_closes_without_ending_a_connection(
    kernel: Kernel, primaries: tuple[str, ...]
):
    kernel.listings = [show_socket(1)]
    assert [kernel.steer("pg1", "pg1") for _ in range(2)] == [["open pg1"], []]
    kernel.time.sleep(bypass.LEASE_S / 2)
    assert (kernel.steer("pg1", "pg1"), kernel.steer("pg1", *primaries)) == (["open pg1"], ["close"])


def test_a_new_primary_ends_the_connections_to_the_former_but_no_login_that_can_wait(kernel: Kernel):
    sockets = show_socket(1) + show_socket(2, "FIN-WAIT-1") + show_socket(3, is_relayed=True)
    sockets += show_socket(4, "SYN-SENT") + show_socket(5, "SYN-SENT")
    kernel.listings = [sockets + show_socket(6), sockets + show_socket(6, is_relayed=True)]
    assert kernel.steer("pg2", "pg2") == ["close", "kill 1", "kill 2", "open pg2"]
    kernel.listings = [show_socket(4) + show_socket(5, is_relayed=True) + show_socket(7)]
    assert [kernel.steer("pg2", "pg2") for _ in range(2)] == [["kill 4"], []]


def test_connections_are_recycled_only_for_a_while_after_a_hold(kernel: Kernel):
    def should_recycle(after_s: float, *primaries: str, relayed: int) -> bool:
        kernel.time.sleep(after_s)
        kernel.steer("pg1", *primaries, relayed=relayed)
        return kernel.bypass.should_recycle

    long_s = bypass.RECYCLE_S + 1
    assert not should_recycle(0, relayed=1)
    assert should_recycle(long_s, "pg1", relayed=1)
    assert not should_recycle(long_s, "pg1", relayed=1)
    assert should_recycle(0, "pg1", relayed=2)
    assert not should_recycle(0, "pg1", relayed=0)


def test_haproxy_accepts_only_what_the_bypass_leaves_of_an_exceeded_budget(kernel: Kernel):
    kernel.listings, kernel.effects = (
        [show_socket(1) + show_socket(2, "SYN-SENT") + show_socket(3, is_relayed=True)],
        [],
    )
    for wanted in (39, 39, 40, 39, 39):
        kernel.bypass.share_budget(wanted)
    assert re.findall(r"set maxconn server for:pgbouncer/pg1 (\d+)", str(kernel.effects)) == ["40", "39", "40"]
