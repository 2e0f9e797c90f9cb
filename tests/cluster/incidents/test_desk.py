"""When incidents open, change and close, and who sends them."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.cluster.incidents.pair import ALONE, DOWN, PRIMARY, STANDBY, MemoryOutbox, Pair
from tests.stacks.pacemaker.views import A, B
from tuchanka.cluster.alarm_rules import ALARMS
from tuchanka.cluster.alarms import Judged
from tuchanka.cluster.incidents.desk import Clock
from tuchanka.cluster.incidents.news import CopyNews
from tuchanka.node.events.log import LATEST_EVENTS, NodeEvent
from tuchanka.node.rejoin.report import RejoinReport, format_report
from tuchanka.topology.body_template import MEMBERS


def test_a_power_loss_that_heals_itself_takes_two_messages_and_pages_no_one():
    pair = Pair()
    pair.record(B, "token-lost")
    pair.record(B, "node-lost", A)
    pair.play(5, None, CopyNews("standby"))
    pair.record(B, "writable")
    pair.play(600, None, ALONE)
    pair.record(A, "node-down")
    pair.play(60, DOWN, ALONE)
    pair.play(60, STANDBY, PRIMARY)
    opened, closed = pair.got["chat"]
    assert opened["text"].startswith(f"tuchanka2: writes to krogan2 work on {B}, but commits are NOT protected")
    assert (opened["machines"], opened["causes"], closed["causes"]) == (A, "node-lost", "node-lost node-down")
    assert "no primary for about 5 s" in opened["text"]
    assert (closed["state"], closed["incident"], pair.got["pager"]) == ("closed", opened["incident"], [])
    assert tuple(opened) == MEMBERS


def test_the_new_monitor_of_a_reinstalled_node_leaves_the_incident_its_cause():
    pair = Pair()
    pair.record(B, "node-lost", A)
    pair.record(B, "writable")
    pair.record(B, "promoted")
    pair.play(60, None, ALONE)
    pair.outboxes[A] = MemoryOutbox("/nonexistent", [*pair.got])
    pair.play(60, DOWN, ALONE)
    pair.play(60, STANDBY, PRIMARY)
    closed = pair.got["chat"][-1]
    assert (closed["state"], closed["causes"]) == ("closed", "node-lost")
    assert "the primary has not changed" not in closed["text"]


def test_a_blackout_counts_from_the_outage_and_names_no_rejoin_before_the_promotion():
    pair = Pair()
    pair.record(A, "node-down")
    pair.play(200, None, None)
    pair.record(B, "rejoined")
    pair.record(A, "writable")
    pair.record(A, "promoted")
    pair.play(30, ALONE, DOWN)
    pair.play(30, PRIMARY, STANDBY)
    assert "resolved after 4 min" in pair.got["chat"][-1]["text"]
    assert "rejoined" not in pair.got["chat"][-1]["text"]


def test_a_blackout_with_a_dead_node_pages_reminds_and_stops_the_heartbeat():
    pair = Pair()
    pair.play(60, None, None)
    beats, pair.rejoins[A] = len(pair.got["ping"]), format_report(RejoinReport(f"waiting for {B}", state="x"))
    pair.play(1900, DOWN, None)
    assert 0 < beats == len(pair.got["ping"])
    pair.play(20, ALONE, DOWN)
    pair.play(20, PRIMARY, STANDBY)
    assert pair.list_states("pager") == ["opened critical", "reminder critical", "updated warning", "closed info"]
    assert f"{A}: waiting for {B}\n" in pair.got["pager"][0]["text"]
    assert "'tuchanka restore tuchanka2'" in pair.got["pager"][0]["action"]


@pytest.mark.parametrize("primary", [replace(PRIMARY, is_blocked=True), replace(PRIMARY, has_vip=False), DOWN])
def test_stopped_writes_are_critical_without_any_event(primary: CopyNews):
    pair = Pair()
    pair.play(35, primary, STANDBY)
    assert pair.list_states() == ["opened critical"]


@pytest.mark.parametrize("servers", [(CopyNews("unknown"), STANDBY), (None, STANDBY), (PRIMARY, None)])
def test_a_slow_server_or_a_silent_monitor_is_no_outage(servers: tuple[CopyNews | None, CopyNews | None]):
    pair = Pair()
    pair.play(80, *servers)
    assert pair.list_states() == []


@pytest.mark.parametrize(
    ("events", "servers", "seconds", "states"),
    [
        ([(B, "stopped"), (A, "running-alone")], (ALONE, DOWN), 3500, []),
        ([(B, "stopped")], (ALONE, DOWN), 3700, ["opened warning"]),
        ([(B, "cluster-stopped"), (A, "node-silent", B)], (ALONE, None), 300, []),
        ([(A, "cluster-stopped"), (B, "cluster-stopped")], (DOWN, DOWN), 300, []),
        ([(A, "command"), (A, "stopped")], (DOWN, DOWN), 300, []),
        (
            [(B, "cluster-stopped"), (B, "cluster-started"), (A, "node-silent", B)],
            (ALONE, None),
            30,
            ["opened warning"],
        ),
        ([(B, "stopped")], (DOWN, DOWN), 40, ["opened critical"]),
        ([(B, "stopped")], (replace(ALONE, has_vip=False), DOWN), 40, ["opened critical"]),
        ([(A, "stopped"), (A, "serving")], (ALONE, DOWN), 40, ["opened warning"]),
        ([(B, "stopped"), (B, "rejoined")], (ALONE, CopyNews("standby")), 40, ["opened warning"]),
        ([(A, "stopped")], (DOWN, CopyNews("standby")), 100, []),
        ([], (CopyNews("unknown"), STANDBY), 110, ["opened critical"]),
        ([(A, "stopped")], (DOWN, DOWN), 130, ["opened critical"]),
        ([(A, "command")], (replace(PRIMARY, is_blocked=True), DOWN), 130, ["opened critical"]),
        ([(A, "command"), (B, "crash")], (ALONE, DOWN), 30, ["opened warning"]),
        ([(B, "cluster-stopped"), (B, "node-silent", A)], (None, DOWN), 40, ["opened critical"]),
    ],
)
def test_planned_work_is_silent_until_something_goes_wrong(events: list, servers: tuple, seconds: int, states: list):
    pair = Pair()
    for event in events:
        pair.record(*event)
    pair.play(5, PRIMARY, STANDBY)
    pair.play(seconds, *servers)
    assert pair.list_states() == states
    pair.play(30, PRIMARY, STANDBY)
    assert pair.list_states() == states + ["closed info"] * len(states)


@pytest.mark.parametrize(
    ("rejoin", "needs_person"),
    [
        ("", True),
        (format_report(RejoinReport("full", needs_administrator=True)), True),
        (format_report(RejoinReport(state="restoring")), False),
    ],
)
def test_a_cluster_that_does_not_heal_asks_for_a_person(rejoin: str, needs_person: bool):
    pair = Pair()
    pair.record(B, "crash")
    pair.play(30, ALONE, DOWN)
    pair.rejoins[B] = rejoin
    pair.play(300, ALONE, DOWN)
    assert [message["action"][:5] for message in pair.got["chat"]] == ["No ac"] + ["To do"] * needs_person


@pytest.mark.parametrize(("state", "states"), [("stopped", []), ("refused", ["opened warning"])])
def test_a_rejoin_that_fails_after_an_orderly_stop_asks_for_a_person(state: str, states: list):
    pair = Pair()
    pair.record(B, "cluster-stopped")
    pair.play(60, ALONE, DOWN)
    pair.rejoins[B] = format_report(RejoinReport("it can't go on", needs_administrator=True, state=state))
    pair.play(10, ALONE, DOWN)
    assert pair.list_states() == states
    assert all(f"{B} waits for you: it can't go on" in message["action"] for message in pair.got["chat"])


def test_the_peer_delivers_for_a_node_that_cannot_and_no_outdated_message_follows():
    pair = Pair()
    pair.muted = {A}
    pair.play(40, DOWN, DOWN)
    assert pair.list_states() == ["opened critical"]
    pair.play(40, None, PRIMARY)
    pair.muted = set()
    pair.play(40, STANDBY, PRIMARY)
    assert pair.list_states() == ["opened critical", "closed info", "closed info"]
    assert len({message["id"] for message in pair.got["chat"]}) == 2


@pytest.mark.parametrize(("name", "has_own"), [("CertificateExpiring", True), ("RunningAlone", False)])
def test_an_alarm_has_its_own_incident_unless_the_failure_explains_it(name: str, has_own: bool):
    pair = Pair()
    since, judged = pair.now, Judged(next(alarm for alarm in ALARMS if alarm.name == name), "tuchanka2", "x", True)
    pair.play(100, ALONE, DOWN)
    for node, monitor in pair.monitors.items():
        looks = (({judged: since}, ()), ({judged: since}, ()), ({}, [judged.key]), ({}, [judged.key]))
        sent = [
            one for look in looks for one in monitor.desk.advance_alarms(*look, pair.now, Clock(pair.now, pair.now))
        ]
        assert [incident.message["state"] for incident in sent] == ["opened", "closed"] * (has_own and node == A)


SERVERS = st.sampled_from([None, DOWN, STANDBY, ALONE])


@settings(max_examples=40, deadline=None, derandomize=True)
@given(
    st.lists(
        st.tuples(st.integers(5, 50), SERVERS, SERVERS, st.booleans(), st.sets(st.sampled_from([A, B]))), max_size=5
    )
)
def test_whatever_happens_the_fault_is_told_and_each_receiver_hears_the_end(steps: list):
    pair = Pair()
    pair.record(A, "crash")
    for seconds, first, second, pair.is_cut, pair.muted in steps:
        pair.play(seconds, first, second)
    pair.is_cut, pair.muted = False, set()
    pair.play(60, PRIMARY, STANDBY)
    assert (pair.list_states()[-1], "crash" in pair.got["chat"][-1]["causes"]) == ("closed info", True)
    assert pair.list_states("pager")[-1:] in ([], ["closed info"])
    assert all("'tuchanka " in told["action"] or told["action"].startswith("No action") for told in pair.got["chat"])


def test_the_pager_hears_the_end_although_only_one_side_of_a_cut_was_critical():
    pair = Pair()
    pair.is_cut = True
    pair.play(40, DOWN, ALONE)
    pair.record(B, "crash")
    pair.play(10, DOWN, ALONE)
    pair.is_cut = False
    pair.play(30, STANDBY, PRIMARY)
    assert pair.list_states("pager") == ["opened critical", "closed info"]


def test_the_pager_hears_the_end_although_the_other_side_has_closed_its_warning():
    pair = Pair()
    pair.is_cut = True
    pair.play(60, ALONE, DOWN)
    pair.play(30, PRIMARY, DOWN)
    pair.is_cut = False
    pair.play(600, PRIMARY, STANDBY)
    assert pair.list_states("pager") == ["opened critical", "closed info"]


def test_an_outage_is_over_although_the_monitor_of_the_primary_stays_silent():
    pair = Pair()
    pair.play(50, None, DOWN)
    pair.play(50, None, STANDBY)
    assert pair.list_states() == ["opened critical", "updated warning"]


def test_a_slow_stop_of_the_cluster_is_remembered_after_a_reboot():
    pair = Pair()
    for kind, servers in (("cluster-stopped", (PRIMARY, STANDBY)), ("stopped", (DOWN, DOWN))):
        pair.record(A, kind)
        pair.record(B, kind)
        pair.play(200, *servers)
    pair.play(5, None, None)
    pair.record(A, "node-silent", B)
    pair.play(200, DOWN, None)
    assert pair.list_states() == []


def test_an_instance_that_a_command_is_creating_is_not_down():
    pair = Pair()
    pair.record(A, "command")
    for desk in (monitor.desk for monitor in pair.monitors.values()):
        (old,) = desk.cluster.instances
        desk.cluster = replace(desk.cluster, instances=(old, replace(old, name="new")))
    pair.play(300, PRIMARY, STANDBY)
    assert pair.list_states() == []
    pair.record(A, "command-ended")
    pair.play(40, PRIMARY, STANDBY)
    assert pair.list_states() == ["opened critical"]


def test_a_full_disk_is_the_only_cause_of_what_follows_from_it():
    pair = Pair()
    for kind in ("disk-full", "crash", "promoted", "resource-failed"):
        pair.record(A, kind)
    pair.play(40, DOWN, DOWN)
    (message,) = pair.got["chat"]
    assert (message["causes"], "promoted" in message["text"]) == ("disk-full", False)
    assert message["action"].startswith(f"To do: free disk space on {A}")


@pytest.mark.parametrize(("stopped", "states"), [((A, B), []), ((A,), ["opened warning", "closed info"])])
def test_a_failed_start_is_planned_only_where_the_command_has_stopped_the_node(stopped: tuple, states: list):
    pair = Pair()
    pair.record(A, "command")
    for node in stopped:
        pair.record(node, "cluster-stopped")
        pair.record(node, "cluster-started")
    pair.record(B, "resource-failed")
    pair.play(60, ALONE, DOWN)
    pair.record(A, "command-ended")
    pair.play(60, PRIMARY, STANDBY)
    assert pair.list_states() == states


def test_a_link_that_flaps_without_another_effect_is_one_incident():
    pair = Pair()
    for _ in range(30):
        pair.record(A, "link-down")
        pair.play(40, PRIMARY, STANDBY)
    (opened,) = pair.got["chat"]
    assert (opened["causes"], opened["machines"], "cable" in opened["action"]) == ("link-flapping", A, True)
    pair.play(70, PRIMARY, STANDBY)
    pair.record(A, "link-down")
    pair.play(30, PRIMARY, STANDBY)
    assert pair.list_states() == ["opened warning", "closed info"]


def test_a_link_that_keeps_stopping_writes_causes_no_storm():
    pair = Pair()
    for _ in range(12):
        pair.record(A, "node-silent", B)
        pair.play(40, replace(PRIMARY, is_blocked=True), DOWN)
        pair.play(60, PRIMARY, STANDBY)
    assert pair.list_states() == ["opened critical", "closed info"] * 2 + ["opened critical"]
    assert "link-flapping" in pair.got["chat"][-1]["causes"]


def test_reboots_are_no_flapping_link():
    pair = Pair()
    for kind in ("link-down", "booted") * 3:
        pair.record(A, kind)
    pair.play(60, PRIMARY, STANDBY)
    assert pair.list_states() == []


def test_the_reason_for_a_failed_start_is_worth_a_message():
    pair = Pair()
    pair.record(B, "crash", needs_person=True)
    pair.play(30, ALONE, DOWN)
    pair.record(B, "start-failed", text="no such library")
    pair.play(30, ALONE, DOWN)
    assert ["no such library" in message["text"] for message in pair.got["chat"]] == [False, True]
    assert pair.got["chat"][0]["action"].startswith("To do")
    assert "krogan2: none was lost" in pair.got["chat"][0]["text"]


def test_a_blackout_during_an_open_incident_is_told():
    pair = Pair()
    pair.record(A, "node-lost", B)
    pair.record(A, "node-down")
    pair.record(A, "writable")
    pair.play(60, ALONE, None)
    pair.record(A, "node-down")
    pair.play(205, None, None)
    pair.record(A, "writable")
    pair.play(600, ALONE, None)
    assert pair.list_states() == ["opened warning", "updated warning"]
    assert "no primary for about 3 min" in pair.got["chat"][-1]["text"]


def test_a_second_outage_is_told_although_the_incident_is_still_critical():
    pair = Pair()
    pair.play(60, DOWN, DOWN)
    pair.play(5, ALONE, DOWN)
    pair.play(205, DOWN, DOWN)
    assert pair.list_states("pager") == ["opened critical", "updated critical"]


def test_a_long_outage_is_told_while_a_link_flaps():
    pair = Pair()
    for _ in range(3):
        pair.record(A, "node-silent", B)
        pair.play(40, replace(PRIMARY, is_blocked=True), DOWN)
        pair.play(100, PRIMARY, STANDBY)
    before = pair.list_states()
    pair.record(A, "node-silent", B)
    pair.play(205, replace(PRIMARY, is_blocked=True), DOWN)
    assert pair.list_states() == [*before, "updated critical"]


@pytest.mark.parametrize(("copy", "words"), [(ALONE, f"it has not found the primary on {A}"), (DOWN, "waiting for")])
def test_a_node_waits_for_newer_data_only_while_no_primary_answers(copy: CopyNews, words: str):
    pair = Pair()
    pair.rejoins[B] = format_report(RejoinReport(f"waiting for {A}", state="awaiting-peers"))
    pair.play(40, copy, DOWN)
    assert f"- {B}: {words}" in pair.got["chat"][0]["text"]


def test_an_incident_that_never_ends_keeps_a_bounded_number_of_events():
    pair, counts = Pair(), []
    for number in range(1, 6 * LATEST_EVENTS + 1):
        pair.now += 1
        pair.events[B].append(NodeEvent(pair.now, B, "crash", B, "krogan2", f"crash {number}", number))
        if number % LATEST_EVENTS == 0:
            del pair.events[B][:-LATEST_EVENTS]  # as ``read_latest`` does
            pair.play(5, ALONE, DOWN)
            story = pair.monitors[A].desk.situation.story
            counts.append(len(story))
    assert max(counts) == counts[1] <= 2 * LATEST_EVENTS
    assert (story[0].text, story[-1].text) == ("crash 1", f"crash {6 * LATEST_EVENTS}")
