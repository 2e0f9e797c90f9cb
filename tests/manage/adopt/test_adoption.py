"""From what three real clusters have shown to their topologies; of later nodes only what differs is recorded."""

import tomllib
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.golden import check_golden
from tuchanka.base.errors import DeploymentError, TopologyError
from tuchanka.base.sections import read_sections
from tuchanka.manage.adopt.document import Adoption, adoption_of, as_toml, with_choices_of
from tuchanka.manage.lint.topology import lint
from tuchanka.stacks.common.survey import Host, synchronous
from tuchanka.stacks.pacemaker.adopt.cib import seconds
from tuchanka.stacks.pacemaker.timing.derive import timing_of, without_failover
from tuchanka.stacks.pacemaker.timing.predict import predict_power_off
from tuchanka.stacks.reader import readers
from tuchanka.topology.differ import differences
from tuchanka.topology.load import parse

RECORDED = Path(__file__).with_name("recorded")


def hosts_of(cluster: str, old: str = "", new: str = "", **sections: str) -> list[Host]:
    texts = {file.stem: file.read_text() for file in sorted((RECORDED / cluster).glob("*.txt"))}
    assert old in "".join(texts.values())
    shown = {name: read_sections(text.replace(old, new)) for name, text in texts.items()}
    return [Host(name, next(iter(shown.values())) | own | sections) for name, own in shown.items()]


def adopt(hosts: list[Host]) -> Adoption:
    (reader,) = (reader for reader in readers().values() if reader.cluster_name(hosts[0]))
    return adoption_of(reader.cluster_name(hosts[0]), reader.account_of(hosts), None, reached=True)


def said(adoption: Adoption) -> str:
    return str([*adoption.notes, *(risk.what for risk in adoption.risks), *map(str, lint(adoption.topology))])


@pytest.mark.parametrize("cluster", ["pair", "trio", "pat"])
def test_the_topology_is_whole(cluster: str) -> None:
    adoption = adopt(hosts_of(cluster))
    assert adoption.whole
    assert not adoption.risks
    check_golden(RECORDED / f"{cluster}.toml", adoption.text)


@pytest.mark.parametrize("cluster", ["pair", "trio"])
def test_corosyncs_file_says_what_the_daemon_says(cluster: str) -> None:
    assert adopt(hosts_of(cluster, cmap="")).topology == adopt(hosts_of(cluster)).topology


@pytest.mark.parametrize(
    ("cluster", "old", "new", "words"),
    [
        ("pair", "@@resolve srv1\n10.77.0.11", "@@resolve srv1\n127.0.1.1", "srv1 of corosync.conf is 127.0.1.1"),
        ("pair", "auto_tie_breaker (u8) = 1", "auto_tie_breaker (u8) = 0", "neither of the two nodes has quorum"),
        ("pair", "members.2.status (str) = joined", "members.2.status (str) = left", "can't communicate"),
        ("pair", "SBD_WATCHDOG_TIMEOUT=5", "SBD_WATCHDOG_TIMEOUT=15", "fencing outlasts the watchdog"),
        ("pair", "@@sbd", "@@none", "srv1 has no sbd"),
        ("pair", 'name="stonith-watchdog-timeout"', 'name="other"', "no device can fence srv1"),
        ("pair", '["srv2"]', '["15/main"]', "no standby of pgsqld streams as srv2"),
        ("pair", ' role="Promoted"', "", "no monitor for the role Promoted"),
        ("pair", 'name="notify" value="true"', 'name="notify" value="0"', "has no notifications"),
        ("pair", 'timeout="120s"', 'timeout="2h"', "demote_timeout_s is 7200"),
        ("pair", '"ssl" : "on"', '"fsync" : "off"', "fsync = off"),
        ("pair", "/var/lib/postgresql/15/main", "/my data", 'found.data is "/my data"'),
        ("trio", "@@resolve arbiter", "@@none", "the witness arbiter can"),
        ("trio", 'value="db3.example.com"', 'value="db3"', "no device can fence db3"),
        ("trio", "@@name\ndb2", "@@knock db1.example.com 5433\nfailed\n@@name\ndb2", "port 5433 of db1"),
        ("trio", "@@name\ndb2", "@@on boot\ncorosync-qdevice\n@@name\ndb2", "starts at boot on db2"),
        ("pat", '"ttl": 30', '"ttl": 25', "lease over two tries"),
        ("pat", "VALUE=pat3", "VALUE=pat-3", "has the value pat-3"),
        ("pat", "/postgresql-common/17-main/leader", "/service/main/leader", "has the key /service/main/leader"),
    ],
)
def test_a_mistake_is_named(cluster: str, old: str, new: str, words: str) -> None:
    assert words not in said(adopt(hosts_of(cluster)))
    assert words in said(adopt(hosts_of(cluster, old, new)))


def test_what_needs_a_right_names_it() -> None:
    with pytest.raises(DeploymentError, match="group haclient"):
        adopt(hosts_of("pair", user="admin", cib=""))
    adoption = adopt(hosts_of("pair", "@@postgres", "@@none", user="admin"))
    assert not adoption.whole
    assert "use sudo, or log in as postgres" in adoption.unseen[0]


@pytest.mark.parametrize("cluster", ["pair", "trio", "pat"])
def test_one_node_tells_of_the_others(cluster: str) -> None:
    hosts = hosts_of(cluster)
    alone = adopt(hosts[:1])
    assert len(alone.unseen) == len(hosts) - 1
    assert alone.topology.clusters[0].nodes == adopt(hosts).topology.clusters[0].nodes


def test_their_failover_is_predicted_from_what_they_have() -> None:
    assert list(without_failover(adopt(hosts_of("pair")).topology.clusters[0])) == ["srv1"]
    trio = adopt(hosts_of("trio")).topology
    assert not without_failover(trio.clusters[0])
    timing = timing_of(trio, trio.clusters[0])
    assert (timing.token_ms, timing.device_waits) == (3650, 4)
    alone = predict_power_off(replace(timing, waits_for_tcp=False)).seconds
    assert alone < predict_power_off(timing).seconds < 10 + 2 * (alone - 10)
    assert predict_power_off(replace(timing, wal_receiver_timeout_ms=5000)).seconds == alone


def test_what_the_owner_has_chosen_is_no_difference() -> None:
    found = adopt(hosts_of("pair"))
    mine = parse(found.text.replace("site1", "berlin").replace('home = "srv1"', 'home = "srv2"'), "my.toml")
    assert differences(mine, with_choices_of(mine, [found.topology])) == ()
    stopped = adopt(hosts_of("pair", "@@postgres", "@@none", **{"sockets pgsqld": ""}))
    assert differences(mine, with_choices_of(mine, [stopped.topology])) == ()
    slower = replace(found.topology, overrides={**mine.overrides, "token_ms": 9000})
    assert differences(mine, with_choices_of(mine, [slower])) == ("timing.token_ms: was 3000, is now 9000",)


def test_a_lab_takes_no_names_of_servers() -> None:
    lab = 'network = { subnet = "10.77.0.0/24", host = "10.77.0.1" }'
    with pytest.raises(TopologyError, match='is valid only with provider = "servers"'):
        parse(adopt(hosts_of("pair")).text.replace('provider = "servers"', lab), "my.toml")


def test_values_are_read_as_their_programs_do() -> None:
    assert [*map(seconds, ("90", "2min", "PT1M30S", "500ms", "-1", None))] == [90, 120, 90, 0.5, -1, 0]
    assert synchronous("any 2(a, b)") == {"method": "ANY", "count": 2}
    assert synchronous("a, b") == synchronous("1 (a)") == {"method": "FIRST", "count": 1}


VALUES = st.text() | st.booleans() | st.integers() | st.lists(st.text())


@given(
    st.dictionaries(
        st.text(),
        st.recursive(VALUES, lambda inner: st.dictionaries(st.text(), inner, min_size=1), max_leaves=4),
        max_size=3,
    )
)
def test_any_text_stays_text(table: dict[str, Any]) -> None:
    assert tomllib.loads(as_toml(table)) == table
