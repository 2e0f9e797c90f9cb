"""When a simulated primary goes on alone, how its fallback is enforced, and when it pairs again."""

from itertools import chain, pairwise
from unittest.mock import Mock

import pytest

from tests.stacks.pacemaker.pair.scenes import (
    go_alone,
    list_times,
    measure_outage,
    read_report,
    reconnect,
)
from tests.stacks.pacemaker.pair.simulation.actions import end_fault, inject
from tests.stacks.pacemaker.pair.simulation.corosync import Client
from tests.stacks.pacemaker.pair.simulation.node import Node
from tests.stacks.pacemaker.pair.simulation.postgres import FILE_ERROR, NAMESAKE_PORT
from tests.stacks.pacemaker.pair.simulation.world import World
from tuchanka.node.pair.commits import NO_STANDBY, Damping, is_too_old


@pytest.mark.parametrize(("lag_s", "has_clients"), [(0.002, True), (1.2, True), (0.002, False)])
def test_a_healthy_pair_changes_nothing(world: World, primary: Node, lag_s: float, *, has_clients: bool):
    world.lag_s, world.has_clients = lag_s, has_clients
    world.trace.clear()
    world.run(10)
    assert {text for *_, text in world.trace} == ({"sends SIGSTOP", "sends SIGCONT"} if lag_s > 1 else set())
    assert {key: value for key, value in read_report(primary).items() if value} == {"complete": True, "ticket": True}


@pytest.mark.parametrize(
    ("fault", "earliest_s", "why"),
    [
        ("power cut", 0.8, "has left the cluster"),
        ("stop", 0.5, "is not streaming"),
        ("stalled receiver", 2, "has not confirmed commits for 2."),
        ("paused replay", 2, "has not confirmed commits for 2."),
        ("replace data", 0, "is new, and has not caught up"),
    ],
)
def test_the_primary_goes_on_alone_in_time_and_says_why(
    world: World, primary: Node, standby: Node, fault: str, earliest_s: float, why: str
):
    world.is_adversarial = True
    inject(fault, standby)
    world.run(earliest_s)
    assert not primary.is_sole
    world.wait_until(lambda: primary.is_sole, 0.5)
    assert why in read_report(primary)["why"]
    assert measure_outage(world, 10) < 0.15


def test_wal_that_no_commit_waits_for_also_shows_a_stall(world: World, primary: Node, standby: Node):
    world.has_clients = False
    world.run(0.1)
    inject("stalled receiver", standby, 2.9)
    primary.server.write_record()
    world.wait_until(lambda: primary.is_sole, 2.5)
    inject("paused replay", standby)
    world.wait_until(world.is_synchronous, 3)


def test_a_hung_primary_leaves_the_standby_its_right(world: World, primary: Node, standby: Node):
    inject("stalled receiver", standby)
    world.run(0.5)
    inject("hung server", primary)
    world.run(15)
    assert not primary.is_sole


def test_a_keeper_without_a_login_sees_the_waiting_commits(world: World, primary: Node, standby: Node):
    inject("no login", primary)
    inject("stalled receiver", standby)
    assert 2 < measure_outage(world, 5) < 2.7
    assert read_report(primary)["why"] == "pair-keeper cannot query the primary"


@pytest.mark.parametrize(("fault", "why"), [("stalled receiver", "is not streaming"), ("power cut", "has left")])
def test_commits_that_nothing_can_release_are_reported(
    world: World, primary: Node, standby: Node, fault: str, why: str
):
    world.is_adversarial = True
    inject("kill keeper", standby)
    inject("no witness", primary)
    inject(fault, standby)
    world.run(3.9)
    assert not read_report(primary)["blocked"]
    assert measure_outage(world, 4) == pytest.approx(4)
    assert "neither the witness nor pair-keeper" in read_report(primary)["blocked"]
    assert why in read_report(primary)["why"]


@pytest.mark.parametrize(
    ("faults", "blocked"),
    [
        (["typo"], f"PostgreSQL rejects the reload: {FILE_ERROR}"),
        (["busy checkpointer"], "the checkpointer does not reload settings"),
        (["typo", "no login"], "a reload has no effect, and pair-keeper cannot log in"),
    ],
)
def test_waits_are_cancelled_until_the_reload_works(
    world: World, primary: Node, standby: Node, caplog: pytest.LogCaptureFixture, faults: list[str], blocked: str
):
    for fault in faults:
        inject(fault, primary)
    inject("power cut", standby)
    assert 1.8 < measure_outage(world, 5) < 2.7
    world.trace.clear()
    assert measure_outage(world, 9) < 0.15
    assert read_report(primary)["blocked"] == blocked
    assert caplog.text.count(blocked) == 1
    assert len(list_times(primary, "SIGHUP")) == 3
    end_fault(faults[0], primary)
    world.wait_until(lambda: not primary.server.waits, 3.5)
    world.run(4)
    assert read_report(primary)["blocked"]
    world.run(2)
    assert not read_report(primary)["blocked"]


def test_a_rejected_reload_is_reported_before_any_commit_waits(world: World, primary: Node, standby: Node):
    world.has_clients = False
    world.run(0.1)
    inject("typo", primary)
    inject("power cut", standby)
    world.run(3)
    assert FILE_ERROR in read_report(primary)["blocked"]


def test_no_wait_is_cancelled_that_a_reload_ends(world: World, primary: Node):
    world.checkpointer_s = 0.6
    for _ in range(2):
        inject("no replication", primary, 4)
        world.run(4)
        world.wait_until(world.is_synchronous, 40)
    assert not list_times(primary, "SIGINT")


def test_no_wait_is_cancelled_that_the_standby_ends(world: World, primary: Node):
    inject("typo", primary)
    inject("no replication", primary, 5)
    world.lag_s = 0.3
    world.run(7)
    world.trace.clear()
    world.run(3)
    assert not list_times(primary, "SIGINT")
    assert FILE_ERROR in read_report(primary)["why"]


@pytest.mark.parametrize(("names", "why"), [("", "is overridden"), ("other", "is set in postgresql.auto.conf")])
def test_alter_system_takes_the_standbys_right_away(world: World, primary: Node, names: str, why: str):
    world.has_clients, primary.altered_names = False, names
    primary.server.reload()
    world.wait_until(lambda: primary.is_sole, 0.25)
    world.has_clients = True
    assert measure_outage(world, 5) < 1.6
    assert read_report(primary)["why"] == f"synchronous_standby_names {why}"


def test_a_namesake_takes_the_standbys_right_away(world: World, primary: Node, standby: Node):
    inject("namesake", primary)
    world.run(1)
    inject("no replication", primary)
    assert measure_outage(world, 5) < 0.15
    assert f":{NAMESAKE_PORT} uses the name {standby.name}" in read_report(primary)["why"]
    inject("power cut", primary)
    world.run(10)
    assert not standby.is_primary


@pytest.mark.parametrize("delay_s", [0.03, 0.08, 0.13, 0.18])
def test_a_standby_that_has_just_reconnected_is_no_namesake(
    world: World, primary: Node, standby: Node, delay_s: float
):
    """The primary's keeper may see the new connection before the standby's keeper has announced its port."""
    world.has_clients = False
    world.trace.clear()
    for _ in range(10):
        world.run(world.setup.reconnect_s + delay_s)
        standby.server.disconnect()
    assert list_times(primary, "sends 'receiver")
    assert not list_times(primary, "synchronous_standby_names")


def test_a_namesake_confirms_nothing_for_a_primary_that_cannot_become_sole(
    world: World, primary: Node, standby: Node
):
    inject("kill keeper", standby)
    inject("namesake", primary, 12)
    inject("no replication", primary, 12)
    world.run(1)
    assert measure_outage(world, 10) == pytest.approx(10)
    standby.restart_keeper()
    world.wait_until(world.is_synchronous, 10)


@pytest.mark.parametrize("role", ["primary", "standby"])
def test_a_keeper_whose_messages_lack_the_epoch_is_not_relied_on(
    world: World, primary: Node, standby: Node, monkeypatch: pytest.MonkeyPatch, role: str
):
    send, sender = Client.send, {"primary": primary, "standby": standby}[role]

    def send_without_epoch(client: Client, text: str) -> None:
        words = text.split()
        length = {"role": 7, "yes": 2, "no": 2}.get(words[0]) if client.daemon.node is sender else None
        send(client, " ".join(words[:length]))

    monkeypatch.setattr(Client, "send", send_without_epoch)
    world.run(5)
    assert world.is_synchronous()
    epochs = [node.read_marks().epoch for node in (primary, standby)]
    inject("no replication", primary, 20)
    world.run(40)
    assert (standby.is_sole, primary.read_marks().epoch >= standby.read_marks().epoch >= epochs[1]) == (False, True)
    monkeypatch.setattr(Client, "send", send)
    world.wait_until(world.is_synchronous, 30)


def test_a_flapping_standby_blocks_commits_only_twice(world: World, primary: Node, standby: Node):
    began = world.clock.now
    for _ in range(5):
        inject("stalled receiver", standby, 2.8)
        world.run(5)
    assert sum(seconds > 1 for seconds in world.judge.list_outages(began)) == 2
    assert "left out for 30 s" in read_report(primary)["why"]
    world.wait_until(world.is_synchronous, 15)


def test_a_reboot_of_the_standby_ends_its_hold(world: World, standby: Node):
    inject("flap", standby, 2)
    world.run(9)
    inject("power cut", standby, 2)
    world.wait_until(world.is_synchronous, 10)


def test_the_hold_doubles_up_to_a_limit_and_ends_after_a_stable_minute():
    damping, holds = Damping(), []
    for stable_s in (0, 59, 59, 59, 59, 59, 60):
        damping.note_stall(max(damping.until, 0) + stable_s)
        holds.append(damping.hold_s)
    assert holds == [0, 30, 60, 120, 240, 240, 0]


def test_pairing_succeeds_at_the_first_attempt(world: World, primary: Node, standby: Node):
    world.latency_s = 0.03
    for _ in range(6):
        go_alone(primary)
        assert read_report(primary)["why"] == f"{standby.name} is not streaming"
        reconnect(primary)
        world.wait_until(world.is_synchronous, 1.2)
        assert not read_report(primary)["why"]
    assert len(list_times(primary, "sends 'confirmed")) == 6
    assert len(primary.server.probes) == 6, "each attempt closes its session"


def test_pairing_waits_for_a_late_checkpointer_and_a_lagging_standby(world: World, primary: Node):
    go_alone(primary)
    world.checkpointer_s, world.lag_s = 1.0, 0.4
    reconnect(primary)
    world.wait_until(world.is_synchronous, 4)
    assert len(list_times(primary, "sends 'confirmed")) == 1


@pytest.mark.parametrize(
    ("moment", "fault", "on_primary", "why"),
    [
        ("commits a probe", "no login", True, "a test commit does not return"),
        ("commits a probe", "stalled receiver", False, "is catching up"),
        (NO_STANDBY, "busy checkpointer", True, "the checkpointer does not reload settings"),
        (NO_STANDBY, "typo", True, FILE_ERROR),
        (NO_STANDBY, "stalled receiver", False, "has not confirmed its WAL"),
        (NO_STANDBY, "namesake", True, "has not confirmed its WAL"),
        (NO_STANDBY, "power cut", False, "has not confirmed its WAL"),
        (".conf", "no login", True, "the checkpointer does not reload settings"),
        ("removes /run/tuchanka-pair/krogan2.conf", "no login", True, "has not confirmed its WAL"),
        ("sends 'confirmed", "kill keeper", False, "has not confirmed the standby's WAL"),
        ("sends 'confirmed", "replace data", False, "has not confirmed the standby's WAL"),
        ("sends 'confirmed", "promote by hand", False, "has not confirmed the standby's WAL"),
    ],
)
def test_the_primary_stays_alone_if_a_step_of_the_pairing_fails(
    world: World, primary: Node, moment: str, fault: str, why: str, *, on_primary: bool
):
    world.is_adversarial = True
    go_alone(primary)
    reconnect(primary)
    assert world.run_to_effect(2, text=moment)
    inject(fault, primary if on_primary else primary.peer)
    world.wait_until(lambda: why in read_report(primary)["why"], 1.4 if fault == "power cut" else 2.2)
    assert primary.is_sole
    assert measure_outage(world, 0.2) < 0.11


def test_a_standby_that_accepts_no_login_becomes_synchronous(world: World, primary: Node, standby: Node):
    go_alone(primary)
    inject("no login", standby)
    reconnect(primary)
    world.wait_until(world.is_synchronous, 3)


def test_failed_pairings_are_repeated_ever_more_rarely(world: World, primary: Node, standby: Node):
    go_alone(primary)
    standby.keeper.election._has_received = lambda *_: False
    reconnect(primary)
    world.run(50)
    pauses = [later - earlier for earlier, later in pairwise(list_times(primary, NO_STANDBY))]
    assert pauses == pytest.approx([0.5, 1, 2, 4, 8, 16, 16], abs=0.3)


def test_commits_do_not_wait_while_the_peers_keeper_is_silent(world: World, primary: Node, standby: Node):
    inject("stalled receiver", standby, 2.6)
    world.wait_until(lambda: primary.is_sole, 3)
    inject("kill keeper", standby)
    world.run(6)
    world.trace.clear()
    assert measure_outage(world, 10) < 0.11
    assert not list_times(primary, NO_STANDBY)
    assert read_report(primary)["why"] == f"pair-keeper does not answer on {standby.name}"


def test_an_old_release_keeps_running_alone(world: World, primary: Node):
    world.version = 170004
    go_alone(primary)
    reconnect(primary)
    world.run(3)
    assert "minor release" in read_report(primary)["why"]


def test_the_first_safe_releases():
    assert not any(map(is_too_old, (130021, 140018, 150013, 160009, 170005, 180000)))
    assert all(map(is_too_old, (120022, 130020, 140017, 150012, 160008, 170004)))


def test_a_pairing_ends_if_the_peers_announcement_expires(world: World, primary: Node, standby: Node):
    go_alone(primary)
    reconnect(primary)
    assert world.run_to_effect(3, text=f"removes {primary.files.names}")
    inject("kill keeper", standby)
    inject("stall keeper", primary, 4)
    world.run(4.01)
    assert read_report(primary)["why"] == f"pair-keeper does not answer on {standby.name}"


def test_a_probe_that_waits_is_not_sent_again(world: World, primary: Node):
    go_alone(primary)
    reconnect(primary)
    assert world.run_to_effect(2, 3, "commits a probe")
    inject("stall keeper", primary, 0.1)
    world.timers.call_later(
        0.05,
        setattr,
        primary.keeper.server,
        "look",
        Mock(side_effect=chain([None], iter(primary.keeper.server.look, 0))),
    )
    world.wait_until(world.is_synchronous, 1)


def test_only_the_sole_copy_commits_alone(primary: Node):
    primary.keeper.commits.commit_alone()
    assert primary.files.names not in primary.disk.files


def test_a_healthy_primary_takes_five_cheap_turns_a_second(world: World, primary: Node):
    keeper = primary.keeper
    keeper.server.look = Mock(wraps=keeper.server.look)
    keeper.host.list_children = keeper.host.list_data_files = Mock(side_effect=AssertionError)
    world.run(2)
    assert 10 <= keeper.server.look.call_count <= 14


def test_an_idle_pair_takes_a_turn_only_with_each_announcement(world: World):
    world.has_clients = False
    world.run(2)
    for node in world.nodes:
        node.keeper.take_turn = Mock(wraps=node.keeper.take_turn)
    world.run(10)
    assert {node.keeper.take_turn.call_count for node in world.nodes} <= {8, 9, 10}


@pytest.mark.parametrize("idle_s", [2, 2.25, 2.5, 2.75])
def test_an_idle_pair_notices_a_change_within_a_tick(world: World, primary: Node, standby: Node, idle_s: float):
    world.has_clients = False
    world.run(idle_s)
    inject("end session", standby)
    before = standby.keeper.election.ticket
    world.run(0.3)
    assert not read_report(standby)["ticket"] or standby.keeper.election.ticket != before
    world.run(3)
    inject("namesake", primary)
    world.run(0.3)
    assert primary.is_sole


@pytest.mark.parametrize("has_witness", [True, False])
def test_an_idle_primary_without_the_witness_gets_the_consent_of_a_stopped_standby(
    world: World, primary: Node, standby: Node, *, has_witness: bool
):
    world.is_adversarial, world.has_clients = True, False
    for node in () if has_witness else world.nodes:
        inject("no witness", node)
    world.run(5)
    inject("stop", standby)
    world.run(0.4)
    assert primary.is_sole != has_witness
