"""From samples to events, and from events to outages and lost commits."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.cluster.incidents.pair import DOWN, PRIMARY, TOPOLOGY
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.event_log import sync_event_cache
from tuchanka.cluster.incidents.losses import judge_loss
from tuchanka.cluster.incidents.news import CopyNews
from tuchanka.cluster.incidents.outages import find_outages
from tuchanka.cluster.monitoring.copy_watch import CopyWatch, Sample
from tuchanka.node.events.log import NodeEvent

PAIR = replace(TOPOLOGY.clusters[0].instances[0], nodes=("a", "b"))
ASYNCHRONOUS = replace(PAIR, synchronous=None)
LOSS = "100 b token-lost; 104 b>a node-lost; 105 b>a fenced; 105.9 b promoted; 106 b writable"


def read_story(text: str) -> list[NodeEvent]:
    """Each event is its time, its node with another machine after ``>``, its kind, and its numeric facts."""
    events = []
    for time, nodes, kind, *facts in map(str.split, text.split(";")):
        numbers = {name: float(value) for name, value in (fact.split("=") for fact in facts)}
        events.append(NodeEvent(float(time), nodes[0], kind, nodes[-1], PAIR.name, "", **numbers))
    return sorted(events)


def list_durations(events: list[NodeEvent], instance=PAIR) -> list[str]:
    return [outage.describe().partition(" for ")[2] or "open" for outage in find_outages(events, [instance])]


STORIES = {
    "a standby's crash": ("10 b crash", []),
    "a power loss": (f"{LOSS}; 103 a node-down since=99", ["about 6 s"]),
    "a late VIP": (f"{LOSS}; 110 b serving since=110", ["about 10 s"]),
    "no VIP": (f"{LOSS}; 112 b interrupted", ["about 6 s", "open"]),
    "a very late VIP": (f"{LOSS}; 112 b interrupted; 150 b serving since=150", ["about 50 s"]),
    "a stopped monitor": (f"{LOSS}; 900 b serving", ["about 6 s"]),
    "a commit after Corosync's end": (f"{LOSS}; 106.1 b serving last_commit=104.4", ["about 1 s"]),
    "a silence": ("110 b>a node-silent since=98 waited_s=7; 120 b writable", ["17 to 23 s"]),
    "hung storage": (
        "116 a storage-failed waited_s=15; 120 b writable; 120.1 b serving last_commit=100.5",
        ["about 19 s"],
    ),
    "hung storage without clients": ("116 a storage-failed waited_s=15; 120 b writable", ["19 to 35 s"]),
    "a restart between two samples": (
        "9.2 a crash; 9.6 a writable; 10 a interrupted since=9; 10 a serving since=9",
        ["about 1 s"],
    ),
    "a silent client network": (
        "110 a clients-cut-off since=99.4 waited_s=10; 111 a stopped; 112 b serving since=112 last_commit=110",
        ["about 12 s"],
    ),
    "the standby's own client link": ("10 b vip-lost since=5; 20 b link-down; 21 b vip-reached since=20", []),
    "a cut of the standby": ("10 b>a node-silent; 30 a crash; 31 a writable", ["about 1 s"]),
    "an outlived cut": ("10 b>a node-silent; 20 a synchronous; 30 a crash; 31 b writable", ["about 1 s"]),
    "a blackout": (
        "13 a node-down since=9; 29 b rejoined; 30 a rejoined; 35 a writable; 35.1 a serving last_commit=12",
        ["22 to 28 s"],
    ),
    "a full disk": ("10 a write-failed; 14 a crash; 20 b writable; 20.1 b serving last_commit=14", ["6 to 12 s"]),
    "a second primary": ("10 b writable; 20 b stopped", []),
    "an installation": ("5 a stopped; 6 a created; 30 a writable; 36 a interrupted; 40 a serving", []),
    "a successor whose log is unread": ("10 a stopped; 14 a rejoined", ["0 to 5 s"]),
}


@pytest.mark.parametrize("name", STORIES)
def test_an_outage_is_as_precise_as_its_events(name: str):
    story, durations = STORIES[name]
    assert list_durations(read_story(f"1 a serving; {story}")) == durations


def test_the_log_of_the_standby_is_enough():
    assert list_durations(read_story(f"1 b rejoined; {LOSS}")) == ["about 6 s"]


def test_an_outage_stays_as_it_was_while_the_successor_is_off(tmp_path: Path):
    folder = StateFolder(tmp_path)
    folder.marker.write_text("{}")
    of_a = read_story("1 a serving; 103 a node-down since=99; 118 a rejoined")
    events = sync_event_cache(folder, "b", read_story(LOSS), is_complete=True)
    cached = sync_event_cache(folder, "b", [], is_complete=False)
    assert list_durations(sorted([*of_a, *cached])) == list_durations(sorted([*of_a, *events])) == ["about 6 s"]
    assert list_durations(of_a) == ["0 to 20 s"]


def test_events_create_no_state_folder(tmp_path: Path):
    events = read_story(LOSS)
    assert sync_event_cache(StateFolder(tmp_path / "none"), "b", events, is_complete=True) == events
    assert [*tmp_path.iterdir()] == []


def test_an_asynchronous_primary_may_serve_while_it_is_cut_off():
    assert list_durations(read_story(f"1 a serving; {LOSS}; 104 a withdrawn"), ASYNCHRONOUS) == ["2 to 7 s"]


@pytest.mark.parametrize(
    ("states", "durations"),
    [
        ("svvvvs", ["about 4 s"]),
        ("sllls", ["about 3 s"]),
        ("s???s", []),
        ("sbbs", []),
        ("s??dbs", ["about 4 s"]),
        ("sv", ["open"]),
    ],
)
def test_samples_show_an_outage(states: str, durations: list[str]):
    copies = {
        "v": replace(PRIMARY, has_vip=False),
        "b": replace(PRIMARY, is_blocked=True),
        "?": CopyNews("unknown"),
        "d": DOWN,
    }
    watch, events = CopyWatch("a", PAIR.name), []
    for time, state in enumerate(states, 1):
        sample = None if state in "?d" else Sample("1", timeline=1)
        events += watch.note_sample(sample, copies.get(state, PRIMARY), time, has_link=state != "l")
    assert list_durations(events) == durations


@pytest.mark.parametrize(("failures", "durations"), [(3, []), (4, ["15 to 26 s"])])
def test_a_vip_that_leads_elsewhere_is_an_outage(failures: int, durations: list[str]):
    watch, probes = CopyWatch("b", PAIR.name), enumerate([False, *[True] * failures, False], 1)
    events = [event for turn, fails in probes for event in watch.note_vip("VIP", 5 * turn, has_failed=fails)]
    assert list_durations(events) == durations


@pytest.mark.parametrize(
    ("instance", "story", "verdict"),
    [
        (ASYNCHRONOUS, "10 a crash; 11 a writable", "no"),
        (ASYNCHRONOUS, "10 a crash; 11 a promoted; 12 a writable", "no"),
        (ASYNCHRONOUS, LOSS, "unknown"),
        (ASYNCHRONOUS, f"{LOSS}; 200 a restore commits=3", "yes"),
        (PAIR, f"{LOSS}; 200 a restore commits=3", "no"),
        (PAIR, f"{LOSS}; 200 a restore commits=3 cancelled=1", "yes"),
        (PAIR, f"50 a running-alone; {LOSS}", "unknown"),
        (PAIR, f"50 a running-alone; 60 a synchronous; {LOSS}", "no"),
        (PAIR, f"102 b data-chosen; {LOSS}", "unknown"),
        (PAIR, f"102 b restore; {LOSS}", "unknown"),
        (PAIR, "10 a crash; 500 b promoted; 501 b writable", "unknown"),
        (PAIR, "10 b promoted; 11 b writable", "unknown"),
        (replace(PAIR, synchronous=replace(PAIR.synchronous, fallback=False)), f"99 c crash; {LOSS}", "unknown"),
    ],
)
def test_lost_commits_are_denied_or_confirmed_only_with_evidence(instance, story: str, verdict: str):
    events = read_story(f"1 a serving; {story}")
    assert judge_loss(instance, events, find_outages(events, [instance]), 1).verdict == verdict
    assert judge_loss(instance, events, find_outages(events, [instance]), 0).verdict != "no"


@pytest.mark.parametrize(("timeline", "kinds"), [(1, []), (2, ["interrupted"])])
def test_only_the_server_of_the_setup_may_stay_without_its_vip(timeline: int, kinds: list[str]):
    watch, sample, copy = CopyWatch("a", PAIR.name), Sample("1", timeline), replace(PRIMARY, has_vip=False)
    events = [event for time in range(1, 20) for event in watch.note_sample(sample, copy, time, has_link=True)]
    assert [event.kind for event in events] == kinds


@pytest.mark.parametrize(
    ("machine", "duration"), [("b", "1 to 14 s"), ("a", "about 12 s"), ("witness", "about 12 s")]
)
def test_another_nodes_proxy_serves_until_the_handover(machine: str, duration: str):
    events = read_story(f"1 a serving; {STORIES['a silent client network'][0]}")
    assert list_durations(events, replace(PAIR, proxy=SimpleNamespace(machines=(machine,)))) == [duration]


def test_a_proxy_serves_before_the_vip_has_moved():
    events = read_story(f"1 a serving; {STORIES['a late VIP'][0]}")
    assert list_durations(events, replace(PAIR, proxy=SimpleNamespace(machines=("witness",)))) == ["6 to 11 s"]


@pytest.mark.parametrize(
    ("sign", "verdict"), [("booted", "no"), ("change", "unknown"), ("storage-failed", "unknown")]
)
def test_the_same_node_may_return_with_older_data(sign: str, verdict: str):
    events = read_story(f"1 a serving; 10 a crash; 20 a {sign}; 50 a promoted; 50.1 a writable")
    assert judge_loss(PAIR, events, find_outages(events, [PAIR]), 1).verdict == verdict


@pytest.mark.parametrize(
    ("command", "sequel", "reason"),
    [
        ("restore", "3 a command-ended", "a is the primary again"),
        ("archive", "3 a change; 4 a command-ended", "a is the primary again"),
        ("upgrade", "3 a command-ended", "a is the primary again"),
        ("upgrade", "3 a change", "a command was changing the cluster"),
        ("restore", "20 a data-chosen", "a command has chosen the data"),
    ],
)
def test_a_command_that_was_refused_has_not_chosen_the_data(command: str, sequel: str, reason: str):
    events = read_story(f"1 a serving; 10 a crash; {sequel}; 50 a promoted; 50.1 a writable")
    events = sorted([*events, NodeEvent(2, "a", "command", "a", "", "", command=command)])
    assert judge_loss(PAIR, events, find_outages(events, [PAIR]), 1).reason.startswith(reason)
