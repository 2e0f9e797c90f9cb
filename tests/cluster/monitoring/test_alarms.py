"""Which state of a cluster raises which alarm, and that one cause raises one."""

import asyncio
import json
import re
import uuid
from dataclasses import replace
from typing import Any
from unittest import mock

import pytest
from prometheus_client import generate_latest

from tests.fake_machines import FakeMachine, FakeProvider, use_stack
from tests.findings import problems
from tests.stacks.pacemaker.views import CLUSTER, LINKED, A, B, healthy
from tests.stacks.patroni import test_reports
from tuchanka.api.watching import ClusterWatch
from tuchanka.base.findings import Code, Finding
from tuchanka.cluster.alarm_rules import ADVISORY, ALARMS
from tuchanka.cluster.alarms import HELP, judge_alarms, measure_cluster, measure_clusters, measure_outlooks
from tuchanka.cluster.monitoring.dashboard import dashboard
from tuchanka.cluster.monitoring.exposition import as_figures
from tuchanka.cluster.monitoring.prometheus import MetricsCollector, rules
from tuchanka.cluster.state import ClusterState, Copy, DeviceState, PairState, TimeAlone
from tuchanka.services.zabbix.template import template
from tuchanka.stacks.common import on_duty
from tuchanka.stacks.common.hazards import read_hazards
from tuchanka.stacks.pacemaker.observe.reports import join_reports
from tuchanka.topology.load import load

HEALTHY = join_reports(CLUSTER, healthy())


def alarms(state: ClusterState) -> list[tuple[str, str]]:
    found = judge_alarms(measure_cluster(CLUSTER, state, {}))
    return [(one.alarm.name, one.about) for one in found if one.on]


def copies(**changes: dict[str, Any]) -> ClusterState:
    """The healthy cluster with changes to its copies, by node."""
    (instance,) = HEALTHY.instances
    found: tuple[Copy, ...] = tuple(replace(copy, **changes.get(copy.node, {})) for copy in instance.copies)
    return replace(HEALTHY, instances=(replace(instance, copies=found),))


def nodes(state: ClusterState, name: str, **changes: Any) -> ClusterState:
    return replace(state, nodes=tuple(replace(one, **changes) if one.name == name else one for one in state.nodes))


GONE = {"role": "stopped", "in_recovery": None, "state": None}
NO_QUORUM = replace(copies(**{A: GONE, B: GONE}), quorum=replace(HEALTHY.quorum, quorate=False, device=False))


@pytest.mark.parametrize(
    ("state", "found"),
    [
        (HEALTHY, []),
        (copies(**{B: GONE}), [("StandbyMissing", "krogan2")]),
        (nodes(copies(**{B: GONE}), B, online=False, fail_counts={"krogan2": "1"}), [("StandbyMissing", "krogan2")]),
        (copies(**{A: GONE, B: {"state": None}}), [("NoPrimary", "krogan2")]),
        (
            copies(**{A: {"in_recovery": None, "refused": "has none free"}}),
            [("NotReady", f"krogan2 on {A}")],
        ),
        (NO_QUORUM, [("NoQuorum", "tuchanka2")]),
        (nodes(HEALTHY, A, watchdog="disarmed"), [("WatchdogOff", A)]),
        (nodes(HEALTHY, A, fail_counts={"krogan2": "1"}), [("FailuresCounted", A)]),
        (replace(HEALTHY, maintenance=True), [("Maintenance", "tuchanka2")]),
        (replace(HEALTHY, quorum=replace(HEALTHY.quorum, device=False)), [("QuorumDeviceSilent", "tuchanka2")]),
        (replace(HEALTHY, vips=tuple(replace(vip, nodes=()) for vip in HEALTHY.vips[:1])), [("VipAway", "krogan2")]),
    ],
)
def test_one_cause_is_one_alarm(state: ClusterState, found: list[tuple[str, str]]) -> None:
    assert alarms(state) == found


def test_a_service_that_fails_is_an_alarm_but_not_that_of_a_lost_node() -> None:
    lost = nodes(copies(**{B: GONE}), B, online=False)
    services = {"depot": ["the KDC gives no tickets"], B: ["it can't be asked"], A: []}
    found = judge_alarms(measure_cluster(CLUSTER, lost, services))
    assert [(one.alarm.name, one.about) for one in found if one.on] == [
        ("StandbyMissing", "krogan2"),
        ("ServiceFailing", "depot"),
    ]


@pytest.mark.parametrize("mode", ["synchronous", "alone", "waiting"])
@pytest.mark.parametrize("todo", ["", "correct the file"])
def test_blocked_commits_of_a_pair_are_critical_in_any_mode(mode: Any, todo: str) -> None:
    pair = PairState(mode, B, "blocks 3 commits", todo, blocked=True)
    state = replace(HEALTHY, instances=(replace(HEALTHY.instances[0], pair=pair),))
    (problem,) = problems(state, CLUSTER)
    first = next(found for found in judge_alarms(measure_cluster(CLUSTER, state, {})) if found.on)
    assert (first.alarm.name, first.alarm.severity) == ("CommitsBlocked", "critical")
    assert problem.endswith(todo)
    assert first.causes == (problem,)


def test_every_figure_is_told_and_explained() -> None:
    device = DeviceState(A, "fence-a", nodes=(B,), failed=False, askable=True)
    pair = PairState("synchronous", B, "is synchronous", time_alone={A: TimeAlone(5)})
    pairs = tuple(replace(one, pair=pair) for one in HEALTHY.instances)
    seen = [
        (CLUSTER, replace(HEALTHY, devices=(device,), instances=pairs)),
        (test_reports.CLUSTER, test_reports.seen()),
        (LINKED, HEALTHY),
    ]
    checks = "".join(f'{name} {{"passed": 1, "seconds": 2, "problem": ""}}\n' for name in ("verify", "restore"))
    checks += "backup 1\nunarchived 0\n(timed out)"
    seen.append(
        (replace(CLUSTER, rejoin="automatic"), copies(**{B: {"gauges": read_hazards("krogan2", checks).gauges}}))
    )
    found = (*measure_clusters(seen, {"depot": ()}, {"krogan2": 0}), *measure_outlooks(CLUSTER, {A: ""}))
    text = generate_latest(MetricsCollector(lambda: (*found, *as_figures(judge_alarms(found))))).decode()
    for name in HELP:
        assert f"\n{name}{{" in text
    assert 'tuchanka_instance_primaries{cluster="tuchanka2",instance="krogan2"} 1.0' in text


def test_prometheus_gets_the_same_alarms() -> None:
    (group,) = rules()["groups"]
    assert [one["alert"] for one in group["rules"]] == ["NothingTold", *(alarm.name for alarm in ALARMS)]
    vip = next(one for one in group["rules"] if one["alert"] == "VipAway")
    assert vip["expr"] == 'tuchanka_alarm{alarm="VipAway"} == 1'


def test_zabbix_finds_every_label_that_it_uses() -> None:
    (one,) = template()["zabbix_export"]["templates"]
    (alarm, *_) = as_figures(judge_alarms(measure_cluster(CLUSTER, HEALTHY, {})))
    for rule in one["discovery_rules"][:2]:  # tests/real/test_diagnosis.py has the workload
        macros = {path["lld_macro"] for path in rule["lld_macro_paths"]}
        assert macros == {f"{{#{label.upper()}}}" for label in alarm.labels}
    identifiers = re.findall(r'"uuid": "([0-9a-f]{32})"', json.dumps(template()))
    assert len(identifiers) == len({*identifiers}) == 16
    assert {uuid.UUID(one).version for one in identifiers} == {4}


def test_the_dashboard_asks_for_figures_that_there_are() -> None:
    queries = [target["expr"] for panel in dashboard()["panels"] for target in panel["targets"]]
    assert {*re.findall(r"tuchanka_\w+", " ".join(queries))} <= HELP.keys()
    # Without honor_labels, "instance" is Prometheus' own: the address that it reads.
    assert not [one for one in json.dumps(dashboard()).split('"') if "{{instance}}" in one]


def test_the_rules_for_prometheus_wait_as_long_as_the_alarm_says():
    (group,) = rules()["groups"]
    told = {one["alert"]: one["for"] for one in group["rules"]}
    assert {one.name: told[one.name] for one in ALARMS} == {one.name: f"{one.seconds}s" for one in ALARMS}
    assert len(told) == len(ALARMS) + 1  # one that is on where nothing is told at all


class Late:
    """A stack whose cluster looks like this and then like that, and a lab that has nothing else."""

    topology = load(None)

    def __init__(self, *looks: ClusterState) -> None:
        self.looks = looks
        self.asked = 0
        use_stack(self)

    def machine(self, name: str) -> FakeMachine:
        machine = FakeProvider().machine(name)
        machine.on = True
        return machine

    async def observe(self, *_: object, **__: object) -> ClusterState:
        self.asked += 1
        return self.looks[self.asked - 1]


SILENT, DOWN = copies(**{A: {"in_recovery": None}}), copies(**{B: GONE})
FROZEN = nodes(SILENT, A, silent=True)
CUT_OFF = copies(**{B: {"found": (Finding("network", f"could not stream from {A}: timeout expired", "look"),)}})


@pytest.mark.parametrize(
    ("looks", "wrong"),
    [
        ((SILENT, HEALTHY), False),
        ((SILENT, SILENT), True),
        ((DOWN,), True),
        ((FROZEN,), True),
        ((CUT_OFF, HEALTHY), False),
        ((CUT_OFF, CUT_OFF), True),
        ((nodes(CUT_OFF, B, online=False),), True),
    ],
    ids=[
        "a late answer",
        "none at all",
        "a server that is gone",
        "a silent machine",
        "a late connection",
        "no connection",
        "no connection from a node that has left",
    ],
)
def test_who_only_answers_late_raises_no_alarm(
    monkeypatch: pytest.MonkeyPatch, looks: tuple[ClusterState, ...], wrong: bool
):
    monkeypatch.setattr("tuchanka.api.watching.AGAIN_S", 0)
    lab = Late(*looks)
    seen = asyncio.run(ClusterWatch(lab, (CLUSTER,)).look_twice())  # type: ignore[arg-type]
    assert (lab.asked, bool(seen.reasons[CLUSTER.name])) == (len(looks), wrong)


@pytest.mark.parametrize(("slow_s", "looks"), [(-1, 2), (1e9, 1)])
def test_a_late_complaint_about_a_service_is_checked_again(
    monkeypatch: pytest.MonkeyPatch, slow_s: float, looks: int
):
    async def complain_once(*_: object) -> dict[str, tuple[str, ...]]:
        return {A: next(complaints), B: ()}

    complaints, lab = iter([("the archive is late",), ()]), Late(HEALTHY, HEALTHY)
    monkeypatch.setattr("tuchanka.api.watching.AGAIN_S", 0)
    monkeypatch.setattr("tuchanka.api.watching.SLOW_S", slow_s)
    monkeypatch.setattr("tuchanka.cluster.deployment.service_health.problems", complain_once)
    seen = asyncio.run(ClusterWatch(lab, (CLUSTER,)).look_twice())  # type: ignore[arg-type]
    assert (lab.asked, len(seen.reasons[CLUSTER.name])) == (looks, 2 - looks)


def test_the_complaint_of_a_node_that_has_left_the_cluster_is_not_checked_again(monkeypatch: pytest.MonkeyPatch):
    found, lab = {A: (), B: ("the archive is late",)}, Late(nodes(copies(**{B: GONE}), B, online=False))
    monkeypatch.setattr("tuchanka.api.watching.SLOW_S", -1)
    monkeypatch.setattr("tuchanka.cluster.deployment.service_health.problems", mock.AsyncMock(return_value=found))
    seen = asyncio.run(ClusterWatch(lab, (CLUSTER,)).look_twice())  # type: ignore[arg-type]
    assert (lab.asked, seen.found) == (1, found)


def test_a_node_that_is_back_has_no_service_problems_of_its_absence(monkeypatch: pytest.MonkeyPatch) -> None:
    found = {A: ("the archive is late",), B: ("the services can't be checked",)}
    monkeypatch.setattr("tuchanka.cluster.deployment.service_health.problems", mock.AsyncMock(return_value=found))
    watch = ClusterWatch(Late(nodes(HEALTHY, B, power="off"), HEALTHY), (CLUSTER,))  # type: ignore[arg-type]
    asyncio.run(watch.look())
    assert asyncio.run(watch.look(thorough=False)).reasons[CLUSTER.name] == ("the archive is late",)


def test_the_services_of_a_node_that_is_off_are_not_mentioned(monkeypatch: pytest.MonkeyPatch) -> None:
    found = {A: ("the archive is late",), B: ("the services can't be checked",)}
    monkeypatch.setattr("tuchanka.cluster.deployment.service_health.problems", mock.AsyncMock(return_value=found))
    state = replace(HEALTHY, nodes=(HEALTHY.node(A), replace(HEALTHY.node(B), power="off")))
    seen = asyncio.run(ClusterWatch(Late(state), (CLUSTER,)).look())  # type: ignore[arg-type]
    assert seen.reasons[CLUSTER.name] == (f"{B} is off", *found[A])


@pytest.mark.parametrize("line", [f"{A} is off", "no quorum", "writes to krogan2 are DOWN", "run 'tuchanka restore'"])
def test_the_words_of_a_service_check_decide_nothing(line: str) -> None:
    def judge(problem: str) -> list[object]:
        verdicts = judge_alarms(measure_cluster(CLUSTER, HEALTHY, {A: (problem,)}))
        return [(verdict.key, verdict.alarm.severity, verdict.command) for verdict in verdicts if verdict.on]

    assert judge(line) == judge("the archive is late") == [(f"ServiceFailing {A}", "warning", ())]


@pytest.mark.parametrize("kind", sorted(ADVISORY))
def test_an_advisory_finding_is_no_false_alarm_in_a_trial(kind: Code) -> None:
    state = copies(**{B: {"found": (Finding(kind, "is at risk", "correct that"),)}})
    mock.patch.object(on_duty.service_health, "problems", return_value={}).start()
    assert alarms(state)
    assert asyncio.run(on_duty.alarms(mock.Mock(topology=load(None)), CLUSTER, state)) == ([], ())


@pytest.mark.parametrize(
    ("standby", "lag"),
    [
        ({"lag_bytes": 0}, 0),
        ({"state": "catchup", "lag_bytes": 1 << 30}, 1 << 30),
        ({"state": None, "lag_bytes": None}, None),
    ],
)
def test_a_standby_that_does_not_stream_has_no_lag_of_zero(standby: dict[str, Any], lag: int | None) -> None:
    """A broken replication must not look like an idle one (postgres_exporter, issue 385)."""
    values = {figure.name: figure.value for figure in measure_cluster(CLUSTER, copies(**{B: standby}), {})}
    assert values.get("tuchanka_instance_lag_bytes") == lag


def test_the_backlog_of_the_archive_is_unknown_while_no_server_answers() -> None:
    state = copies(**{node: GONE | {"waiting_bytes": None} for node in (A, B)})
    assert "tuchanka_instance_waiting_bytes" not in {figure.name for figure in measure_cluster(CLUSTER, state, {})}
