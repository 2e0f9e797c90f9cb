"""The key by which patroni-guard says that its node is fit, and its choice among etcd's members."""

import pytest

from tests.stacks.patroni.fake_peers import SETTINGS, FakePeers
from tuchanka.node.guard.peers import Etcd, EtcdUnreachable


@pytest.fixture
def network(monkeypatch: pytest.MonkeyPatch) -> FakePeers:
    return FakePeers(monkeypatch)


def test_a_fit_node_renews_its_lease_and_an_unfit_node_revokes_it(network: FakePeers):
    etcd = Etcd(SETTINGS)
    for is_fit in (False, True, True, False, False):
        etcd.announce(is_fit=is_fit)
        assert ("/fit/a" in network.keys) == is_fit
    assert (network.calls, len(network.connections)) == (["grant", "put", "keepalive", "revoke"], 1)


def test_an_expired_key_is_written_again(network: FakePeers):
    etcd = Etcd(SETTINGS)
    etcd.announce(is_fit=True)
    network.keys, network.leases = {}, {}
    etcd.announce(is_fit=True)
    assert "/fit/a" in network.keys


@pytest.mark.parametrize("fault", ["down", "leaderless"])
def test_the_next_member_is_asked(network: FakePeers, fault: str):
    network.keys = {"/shop/leader": "a", "/shop2/leader": "b"}
    getattr(network, fault).add("etcd1")
    assert Etcd(SETTINGS).read_keys("/shop/") == {"leader": "a"}
    assert [connection.place for connection in network.connections if connection.is_open] == ["etcd2"]


@pytest.mark.parametrize(("down", "why"), [(set(), "no leader"), ({"certificate"}, "no certificate")])
def test_no_answer_is_not_taken_for_no_keys(network: FakePeers, down: set[str], why: str):
    network.down, network.leaderless = down, {*SETTINGS.etcd}
    with pytest.raises(EtcdUnreachable, match=why):
        Etcd(SETTINGS).read_keys("/shop/")
