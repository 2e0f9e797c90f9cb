"""When a node takes a detour, and when it hands over."""

from typing import Any

import pytest

from tuchanka.node.links.decision import LOST_ROUNDS, STEADY_ROUNDS, Device, Greeting, LinkJudge, Reach, Round
from tuchanka.node.links.handover import choose_candidate
from tuchanka.node.links.settings import LinkSettings, NetworkName, format_links, parse_links
from tuchanka.node.links.watch import describe_changes

SETTINGS = LinkSettings(
    "pg1",
    {"replication": "r1", "client": "c1"},
    nodes={"pg2": {"replication": "r2", "client": "c2"}},
    hosts={"qw": {"replication": "rw", "client": "cw"}},
    timeout_s=2,
)
ALL, TIMEOUT_ROUNDS, LONG = "r2 c2 rw cw gateway", 10, 3 * STEADY_ROUNDS
WELL = Greeting(Reach.GATEWAY, wants_detour=False)


def play(judge: LinkJudge, rounds: int, answers: str, peer: Greeting | None = WELL, *, carrier: bool = True) -> None:
    devices: dict[NetworkName, Device] = {"replication": Device("eth0", True), "client": Device("eth1", carrier)}
    for _ in range(rounds):
        judge.note_round(Round(devices, answers.split(), {"pg2": peer} if peer else {}, ["gateway"]))


@pytest.fixture
def judge() -> LinkJudge:
    judge = LinkJudge(SETTINGS)
    play(judge, LONG, ALL)
    return judge


def test_a_detour_begins_soon_and_ends_when_the_link_is_steady(judge: LinkJudge):
    seen = []
    for rounds, answers in ((LOST_ROUNDS - 1, "c2 cw"), (1, "c2 cw"), (STEADY_ROUNDS - 1, ALL), (1, ALL)):
        play(judge, rounds, answers)
        seen.append(judge.detours)
    assert seen == [(), ("pg2", "qw"), ("pg2", "qw"), ()]


def test_a_detour_ends_at_once_if_the_networks_change_places(judge: LinkJudge):
    play(judge, LONG, "c2 cw")
    play(judge, LOST_ROUNDS, "r2 rw")
    assert judge.detours == ()


def test_a_node_takes_the_detour_that_its_peer_needs(judge: LinkJudge):
    play(judge, 1, ALL, Greeting(Reach.GATEWAY, wants_detour=True))
    assert (judge.detours, judge.greet("pg2").wants_detour) == (("pg2",), False)


def test_a_lone_node_keeps_its_way_to_the_witness(judge: LinkJudge):
    play(judge, LONG, "cw", None)
    play(judge, LONG, "cw rw", None)
    assert judge.detours == ("qw",)


def test_a_peer_without_power_is_no_fault_of_a_link(judge: LinkJudge):
    before = judge.list_links()
    play(judge, 1, "c2 rw cw gateway")
    for _ in range(LONG):
        play(judge, 1, "rw cw gateway", None)
        assert judge.list_links() == before


@pytest.mark.parametrize(
    ("answers", "carrier", "peer", "moves"),
    [
        pytest.param("r2 rw", False, Reach.CARRIER, True, id="cable"),
        pytest.param("r2 rw", True, Reach.HOST, True, id="silent port"),
        pytest.param("r2 rw cw", True, Reach.GATEWAY, True, id="uplink"),
        pytest.param("r2 rw", False, Reach.NOTHING, False, id="switch off"),
        pytest.param("r2 rw", True, Reach.CARRIER, False, id="switch hung"),
        pytest.param("r2 c2 rw cw", True, Reach.GATEWAY, False, id="gateway"),
        pytest.param("r2 rw cw gateway", True, Reach.GATEWAY, False, id="between the nodes"),
        pytest.param("rw", True, Reach.GATEWAY, False, id="no way to the peer"),
    ],
)
def test_only_a_better_node_gets_the_clients(judge: LinkJudge, answers: str, carrier: bool, peer: Reach, moves: bool):
    play(judge, TIMEOUT_ROUNDS, answers, Greeting(peer, wants_detour=False), carrier=carrier)
    assert not judge.list_links()[1].better_nodes
    play(judge, LOST_ROUNDS, answers, Greeting(peer, wants_detour=False), carrier=carrier)
    assert judge.better_nodes == ("pg2",) * moves


def test_ports_that_return_one_after_the_other_move_nothing(judge: LinkJudge):
    play(judge, LONG, "r2 rw", Greeting(Reach.NOTHING, wants_detour=False), carrier=False)
    play(judge, STEADY_ROUNDS, "r2 rw", carrier=False)
    assert judge.better_nodes == ()


def test_a_restarted_watch_does_not_call_the_primary_back():
    judge = LinkJudge(SETTINGS)
    for _ in range(LONG):
        play(judge, 1, "r2 rw", carrier=False)
        assert judge.better_nodes in {None, ("pg2",)}


def test_a_gateway_that_has_never_answered_is_no_fault():
    judge = LinkJudge(SETTINGS)
    play(judge, LONG, "r2 c2 rw cw")
    assert [link.problem for link in judge.list_links()] == ["", ""]


def test_changes_are_logged_and_reported(judge: LinkJudge):
    before = judge.list_links()
    play(judge, LONG, "c2 rw cw gateway")
    assert [*describe_changes(before, judge.list_links())] == [
        "the link to the replication network: no answer from pg2",
        "traffic to pg2 takes the client network",
    ]
    text = format_links(judge.list_links())
    assert parse_links(text.replace("{", '{"later": 1, ')) == judge.list_links()
    assert parse_links(text[:-9]) == ()


@pytest.mark.parametrize(
    "flaw", [{"state": "stopped"}, {"lag": "unknown"}, {"lag": 1 << 30}, {"tags": {"nofailover": True}}]
)
def test_patroni_is_offered_only_a_standby_that_is_ready(flaw: dict[str, Any]):
    leader = {"name": "pg1", "role": "leader"}
    replica = {"name": "pg2", "role": "replica", "state": "streaming", "lag": 0}
    synchronous = replica | {"name": "pg3", "role": "sync_standby"}
    view, both = {"members": [leader, replica, synchronous]}, ("pg2", "pg3")
    assert (choose_candidate(view, "pg1", both), choose_candidate(view, "pg1", ["pg2"])) == ("pg3", "pg2")
    assert choose_candidate({"members": [leader, replica, synchronous | flaw]}, "pg1", both) == "pg2"
    assert choose_candidate(view, "pg2", both) == choose_candidate({**view, "pause": True}, "pg1", both) == ""
