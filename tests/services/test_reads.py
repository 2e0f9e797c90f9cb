"""Which copies count as fresh, and what the read port does without a primary."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.services.fake_proxy import POOLED, STANDBY, UNPOOLED, FakeProxy
from tests.services.test_proxy_watch import start_watch
from tuchanka.node.proxy import reads
from tuchanka.node.proxy.reads import ServerState, is_fresh

READ = 5732


class FakeServers:
    """Each server's row is in ``rows``; a server without a row is silent."""

    def __init__(self, proxy: FakeProxy, monkeypatch: pytest.MonkeyPatch) -> None:
        nodes = proxy.settings.nodes
        self.rows = {"pg1": ["f", "100", '{"7": "pg2"}', ""], "pg2": ["t", "100", "{}", ""]}
        self.logins = list[str]()

        def open_session(address: str, *_: object) -> Mock:
            (name,) = (name for name in nodes if nodes[name] == address)
            self.logins.append(name)
            return Mock(receive=lambda _: self.rows.get(name))

        monkeypatch.setattr(reads, "Session", open_session)
        Path(proxy.names.find_config("pgpass")).write_text("*:*:postgres:role:secret\n")
        proxy.configure(read_port=READ, read_lag_s=10, streams={name: name for name in nodes})


@pytest.fixture
def proxy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeProxy:
    return FakeProxy(tmp_path, monkeypatch)


@pytest.fixture
def servers(proxy: FakeProxy, monkeypatch: pytest.MonkeyPatch) -> FakeServers:
    return FakeServers(proxy, monkeypatch)


def list_chosen(proxy: FakeProxy) -> list[str]:
    return [server.removeprefix("for:readers/") for server in proxy.weighted if server.startswith("for:readers/")]


@pytest.mark.parametrize(
    ("is_standby", "position", "stream", "expected"),
    [(True, 100, "pg2", True), (True, 99, "pg2", False), (True, 999, "pg3", False), (False, 999, "pg2", False)],
    ids=["caught up", "behind", "not streaming", "promoted"],
)
def test_a_fresh_copy_has_caught_up_with_a_recent_state(is_standby: bool, position: int, stream: str, expected: bool):
    of_primary = [ServerState(at, is_standby=False, position=at, streams=frozenset({"pg2"})) for at in (100, 200)]
    assert is_fresh(ServerState(0, is_standby, position), stream, of_primary) == expected


def test_a_copy_that_falls_behind_gets_connections_until_the_limit(proxy: FakeProxy, servers: FakeServers):
    look = start_watch(proxy)
    look(2)
    servers.rows["pg1"][1] = "101"
    look(9)
    assert list_chosen(proxy) == ["pg2"]
    look(2)
    assert list_chosen(proxy) == ["pg1"]


def test_a_copy_whose_stream_breaks_off_each_time_is_never_fresh(proxy: FakeProxy, servers: FakeServers):
    look = start_watch(proxy)
    for pid in range(10):
        servers.rows["pg1"][2] = json.dumps({pid: "pg2"})
        look(reads.EVERY_S)
        assert list_chosen(proxy) == ["pg1"]


def test_a_silent_copy_is_left_out_and_gets_a_new_login(proxy: FakeProxy, servers: FakeServers):
    look = start_watch(proxy)
    look(2)
    del servers.rows["pg2"]
    look(reads.READ_VALID_S + 0.5)
    assert list_chosen(proxy) == ["pg1"]
    look(reads.GIVE_UP_S + reads.RETRY_S)
    assert servers.logins == ["pg1", "pg2", "pg2"]


def test_reads_go_on_without_a_primary_until_the_limit(proxy: FakeProxy, servers: FakeServers):
    look = start_watch(proxy)
    look(2)
    proxy.checks["pg1"], servers.rows["pg1"][0] = STANDBY, "t"
    look(8)
    assert (list_chosen(proxy), proxy.refused[-1]) == (["pg2"], {POOLED, UNPOOLED})
    look(3)
    assert (list_chosen(proxy), proxy.refused[-1]) == ([], {POOLED, UNPOOLED, READ})
