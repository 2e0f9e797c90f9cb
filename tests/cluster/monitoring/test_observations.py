"""When the monitors' last reports stand in for probes, and how the other machines' reports become alarms."""

import asyncio
import os
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

from tests import clock
from tests.cluster.monitoring.test_alarms import GONE, HEALTHY, NO_QUORUM, alarms, copies, nodes
from tests.stacks.pacemaker.views import CLUSTER, A, B
from tuchanka.api import watching
from tuchanka.cluster.alarms import judge_alarms
from tuchanka.cluster.incidents.news import CopyNews
from tuchanka.cluster.monitoring import reporter
from tuchanka.cluster.monitoring.observation import Observation, format_observation, is_overloaded, parse_observation
from tuchanka.cluster.monitoring.settings import make_settings
from tuchanka.cluster.monitoring.view import make_view
from tuchanka.cluster.observations import parse_kept
from tuchanka.node.rejoin.report import RejoinReport, format_report, parse_report
from tuchanka.topology.load import load
from tuchanka.trials.campaign.repair import list_repairs

PRIMARY = Observation(
    {"krogan2": CopyNews("primary", standbys=[B], is_synchronous=True)}, 999, 950, is_overloaded=True
)
STANDBY = Observation({"krogan2": CopyNews("standby", streams=True)}, 999, 900)


@pytest.mark.parametrize(
    ("changes", "probes_s", "age_s", "is_told"),
    [
        ({}, 30, 100, False),
        ({"is_overloaded": False}, 1, None, False),
        ({"is_overloaded": False}, 30, None, True),
        ({"reported_at": 0}, 30, None, True),
        ({"reported_at": 500}, 30, None, True),
        ({"sampled_at": 980}, 30, None, False),
    ],
)
def test_only_valid_reports_stand_in_and_only_under_overload(monkeypatch, changes, probes_s, age_s, is_told):
    async def read_kept(_, __, kept):
        for node, own in ((A, replace(PRIMARY, **changes)), (B, STANDBY)):
            kept[node] = parse_kept(f"@@observation\n{format_observation(own)}@@outlook\nnow 1\n@@outlook\nnow 1000")

    stack = SimpleNamespace(
        observe=lambda *_, **__: asyncio.sleep(probes_s, HEALTHY), join_kept_reports=lambda *_: HEALTHY
    )
    monkeypatch.setattr(watching, "stack_of", lambda _: stack)
    monkeypatch.setattr(watching, "read_kept", read_kept)
    monkeypatch.setattr(watching.service_health, "problems", lambda *_: asyncio.sleep(0, {A: (), B: ()}))
    lines = []
    seen = clock.run(
        watching.ClusterWatch(SimpleNamespace(topology=load(None)), (CLUSTER,)).look_at_once(lines.append)
    )
    assert (seen.age_s, seen.reasons) == (age_s, {CLUSTER.name: ()})
    assert (f"work on {A}, and commits are protected (observed 2 s ago)" in "".join(lines)) == is_told


@pytest.mark.parametrize("change", ["none", "copy", "event"])
def test_a_change_or_an_event_outdates_the_report(monkeypatch, tmp_path, change):
    for module, name in ((reporter, "OBSERVATION"), (reporter, "LAST_REPORT"), (reporter.log, "LOG")):
        monkeypatch.setattr(module, name, str(tmp_path / name))
    monkeypatch.setattr(reporter.sockets, "read_own_report", lambda: "report")
    own = reporter.Reporter({**PRIMARY.copies})
    own.read_report()
    if change == "copy":
        own.copies |= STANDBY.copies
    elif change == "event":
        (tmp_path / "LOG").touch()
        os.utime(tmp_path / "LOG", (0, time.time()))
    own.publish_observation()
    assert bool(parse_observation((tmp_path / "OBSERVATION").read_text()).reported_at) == (change == "none")
    assert own.is_due(int(time.time()) // 300 * 300 + 390) == (change != "none")


@pytest.mark.parametrize(("running", "blocked", "expected"), [(19, 0, False), (20, 0, True), (1, 19, True)])
def test_an_overload_counts_the_tasks_that_wait_for_storage(running, blocked, expected):
    assert is_overloaded(f"cpu  1\ncpu0 1\ncpu1 1\nprocs_running {running}\nprocs_blocked {blocked}\n") == expected


def test_another_machines_problem_or_silence_is_an_alarm():
    settings = replace(make_settings(load(None), A), observers={"qw": "", "reports": "", "proxy": ""})
    reports = {A: "", B: "", "qw": "@@services\nits disk is full", "proxy": "@@services\n"}
    view = make_view(settings, lambda *_: HEALTHY, reports, {"reports": "no answer"})
    assert [own.causes for own in judge_alarms(view.metrics) if own.on] == [
        ("qw: its disk is full",),
        ("reports: no answer",),
    ]
    assert view.complete


@pytest.mark.parametrize("state", [replace(HEALTHY, unprotected=("ip",)), nodes(HEALTHY, B, maintenance=True)])
def test_a_finding_without_its_own_alarm_is_not_silent(state):
    assert alarms(state) == [("Unhealthy", CLUSTER.name)]


def test_a_trial_takes_the_advice_of_the_worst_alarm_first():
    lost = nodes(copies(**{B: GONE}), B, stack_running=False)
    assert [command[1:] for command in list_repairs(lost, CLUSTER)] == [("restore", CLUSTER.name), ("restore", B)]
    assert next(list_repairs(NO_QUORUM, CLUSTER)) == ("tuchanka", "up", CLUSTER.name)
    assert not [*list_repairs(HEALTHY, CLUSTER)]


def test_the_rejoins_report_is_data_and_that_of_the_previous_release_is_understood():
    report = RejoinReport("two\nlines (state: copying;", state="stopped", remedy=("tuchanka", "restore", A))
    assert (parse_report(format_report(report)), report.is_restoring) == (report, False)
    assert parse_report(f"working {report.text}\n{format_report(report)}") == report
    assert parse_report("") == RejoinReport()
