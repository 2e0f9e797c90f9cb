"""Fencing devices of a live cluster, and what was fenced: observed, judged, shown on a terminal."""

from dataclasses import replace
from pathlib import Path

import pytest
from rich.console import Console

from tests.findings import map_texts, problems
from tests.stacks.pacemaker.views import A, B, look, primary, seen, standby
from tuchanka.cluster.state import ClusterState
from tuchanka.measure.events.journal import Fencing
from tuchanka.node.crm import parse
from tuchanka.stacks.pacemaker.observe.reports import NodeReport, join_reports
from tuchanka.topology.load import load
from tuchanka.ui.tui.cluster_state import state_view

CLUSTER = load(Path(__file__).parents[3] / "tests/asynchronous/fencing.toml").cluster("tuchanka2")
SILENT = f"the fencing device of {A} doesn't answer ('fence-{A}')"
DONE = Fencing(A, B, f"fence-{A}", 1795743517.0, 1795743517.98, well=True)


def xml(role: str = "Started", operations: str = "", failures: str = "") -> str:
    """What Pacemaker 3.0.0 shows of two devices: that of A, asked by B, in a role and with operations."""
    on = f'<node name="{B}" id="2" cached="true"/>' if role != "Stopped" else ""
    resources = (
        f'<resource id="fence-{A}" role="{role}" failed="false">{on}</resource>'
        f'<resource id="fence-{B}" role="Started" failed="false"><node name="{A}" id="1"/></resource>'
    )
    history = f'<resource_history id="fence-{A}" orphan="false" {failures}>{operations}</resource_history>'
    text = seen("healthy.xml").replace("<resources>", f"<resources>{resources}", 1)
    at, node = text.index("<node_history>"), f'<node name="{B}">'
    return text[:at] + text[at:].replace(node, f"{node}{history}", 1)


def operation(task: str, rc: str) -> str:
    return f'<operation_history call="-1" task="{task}" rc="{rc}" rc_text="-" exec-time="0ms"/>'


def state(text: str = "", *fenced: Fencing) -> ClusterState:
    crm = parse(text or xml())
    assert crm is not None
    found = join_reports(CLUSTER, {A: look(primary(), crm=crm), B: look(standby(), crm=crm)})
    return replace(found, fenced=fenced)


def words(shown: ClusterState) -> str:
    console = Console(width=120, color_system=None)
    with console.capture() as captured:
        console.print(state_view(shown, map_texts(shown, CLUSTER)))
    return captured.get()


def test_devices_that_answer_are_shown_with_who_asks_them():
    found = state()
    assert [(one.node, one.nodes, one.failed) for one in found.devices] == [(A, (B,), False), (B, (A,), False)]
    assert problems(found, CLUSTER) == ()
    assert f"fence-{A}  {A}  {B}" in words(found)


@pytest.mark.parametrize(
    ("role", "rc"),
    # While its start goes on, Pacemaker 3.0.0 shows a device as starting, and after failure-timeout as started.
    [("Stopped", "1"), ("Starting", "193"), ("Started", "193")],
)
def test_a_device_answers_when_its_start_has_ended_well(role: str, rc: str):
    found = state(xml(role, operation("monitor", "0") + operation("start", rc)))
    assert problems(found, CLUSTER) == (SILENT,)
    assert "does not answer" in words(found)


def test_a_monitor_that_goes_on_takes_no_answer_back():
    assert problems(state(xml("Started", operation("start", "0") + operation("monitor", "193"))), CLUSTER) == ()


def test_a_device_whose_monitor_fails_stays_started_and_does_not_answer():
    found = state(xml(failures='fail-count="1"'))
    assert problems(found, CLUSTER) == (f"fence-{A} failed on {B} (1)", SILENT)
    assert "does not answer" in words(found)


def test_a_device_that_failed_one_node_but_answers_another_is_shown_as_both():
    crm = parse(xml())
    assert crm is not None
    crm = replace(crm, fail_counts={(f"fence-{A}", A): "1"})
    found = join_reports(CLUSTER, {A: look(primary(), crm=crm), B: look(standby(), crm=crm)})
    assert problems(found, CLUSTER) == (f"fence-{A} failed on {A} (1)",)
    assert f"{B}, has failed" in words(found)


@pytest.mark.parametrize(
    ("one", "shown"),
    [
        (DONE, f"{A}  {B}  -    fence-{A}  2026-11-27 01:38:37 UTC  0.98 s"),
        (replace(DONE, client="pacemaker-controld"), f"{A}  {B}  the cluster  fence-{A}"),
        (replace(DONE, client="stonith_admin"), f"{A}  {B}  stonith_admin  fence-{A}"),
        (replace(DONE, ended=None, well=False), "under way"),
        (replace(DONE, well=False), "failed after 0.98 s"),
    ],
)
def test_the_last_fencings_are_shown(one: Fencing, shown: str):
    assert shown in words(state("", one))


def test_the_last_node_s_own_device_is_asked_by_nobody_and_not_called_silent():
    both = parse(xml())
    assert both is not None
    nodes = {name: replace(one, online=name == B) for name, one in both.nodes.items()}
    crm = replace(both, nodes=nodes, roles={(f"fence-{A}", B): "Started"})
    found = join_reports(CLUSTER, {A: NodeReport("off", "absent"), B: look(primary(), crm=crm)})
    assert [(one.silent, one.askable) for one in found.devices] == [(False, True), (False, False)]
    assert not any("device" in problem for problem in problems(found, CLUSTER))
    assert f"fence-{B}  {B}  -" in words(found)


def test_a_cluster_without_devices_shows_none():
    cluster = load(None).cluster("tuchanka2")
    found = join_reports(cluster, {A: look(primary()), B: look(standby())})
    assert found.devices == ()
    assert "fencing device" not in words(found)
