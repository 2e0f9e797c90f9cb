"""When writes are down, the first finding says so, with the cause."""

import io
from dataclasses import replace
from unittest.mock import Mock

import pytest
from rich.console import Console

from tests.findings import list_reported_problems, map_texts
from tests.stacks.pacemaker.test_health import Harm, crm, of_node, on, quorum, roles
from tests.stacks.pacemaker.views import CLUSTER, A, B, healthy, standby
from tests.stacks.patroni import test_reports as patroni
from tuchanka.base.findings import Finding
from tuchanka.cluster.health import describe_pairs, list_findings
from tuchanka.cluster.open_changes import OpenChange
from tuchanka.cluster.state import ClusterState, PairState
from tuchanka.node.rejoin.report import RejoinReport, format_report
from tuchanka.postgres.readiness import report_read_only
from tuchanka.stacks.pacemaker.observe.pairs import KeeperReport
from tuchanka.stacks.pacemaker.observe.reports import NodeReport, join_reports, read_report
from tuchanka.ui.tui.cluster_state import state_view

DOWN = "writes to krogan2 are DOWN"
NO_VIP, NO_PRIMARY = roles("krogan2-vip"), (roles("krogan2", b="Unpromoted"), on(A, sql={}))
PENDING = (of_node(B, pending=True), on(B, stack_running=False, sql={}), roles("krogan2", a="Promoted"))
NO_VOTE = (quorum("Total votes:      3", "Total votes:      2"), quorum("0          1            Qdevice", ""))
STOPPED = dict.fromkeys((A, B), NodeReport("on", "disarmed"))


def harm_cluster(*harms: Harm) -> ClusterState:
    looks = healthy()
    for harm in harms:
        harm(looks)
    return join_reports(CLUSTER, looks)


def find_first(state: ClusterState) -> Finding:
    return list_findings(state, CLUSTER)[0]


@pytest.mark.parametrize(
    ("harms", "cause"),
    [
        ((NO_VIP,), f"is not started, and the primary is on {A}"),
        ((roles("krogan2-vip", b="Started"),), f"is on {B}, and the primary is on {A}"),
        ((NO_VIP, crm(fail_counts={("krogan2-vip", A): "3"})), f"; krogan2-vip failed on {A} (3)"),
        ((NO_VIP, *PENDING), f"; {B} runs Corosync without Pacemaker"),
        ((*PENDING, roles("krogan2", a="Unpromoted"), on(A, sql={"krogan2": standby()})), f"; {B} runs Corosync"),
        ((*NO_PRIMARY, quorum("Quorate:          Yes", "Quorate:          No")), "; no quorum"),
        ((*NO_PRIMARY, on(A, power="off", stack_running=False)), f"; {A} is off"),
        ((*NO_PRIMARY, of_node(A, unclean=True)), f"; {A} waits to be fenced"),
        ((on(A, sql={"krogan2": {"replaying": 24 * "0"}}),), f"; krogan2 on {A} is in crash recovery"),
    ],
)
def test_stopped_writes_come_first_with_their_cause(harms: tuple[Harm, ...], cause: str):
    first = find_first(harm_cluster(*harms))
    assert (first.code, first.subject, first.text.startswith(DOWN)) == ("writes-down", "krogan2", True)
    assert cause in first.text


@pytest.mark.parametrize(
    ("harms", "remedy"),
    [
        ((NO_VIP,), ("systemctl", "stop", "corosync")),
        ((NO_VIP, *NO_VOTE, on(A, qdevice="State:\t\t\tConnected")), ("systemctl", "stop", "corosync")),
        ((NO_VIP, *NO_VOTE, on(A, qdevice="State:\t\t\tConnect failed")), ("tuchanka", "restore", B)),
    ],
)
def test_a_pending_node_is_told_to_leave_only_if_that_keeps_the_quorum(harms: tuple, remedy: tuple):
    findings = list_findings(harm_cluster(*PENDING, *harms), CLUSTER)
    assert [(own.subject, own.remedy) for own in findings if own.code == "node-pending"] == [(B, remedy)]
    assert findings[0].remedy == remedy


@pytest.mark.parametrize(
    "harms",
    [
        PENDING,
        (roles("krogan2s1-vip"),),
        (on(A, sql={"krogan2": {"refused": "too many clients"}}),),
        (on(A, silent=True, why_silent="no login", sql={}),),
        (roles("krogan2", b="Unpromoted"), NO_VIP),
        (on(A, silent=True, sql={}), on(B, silent=True, sql={})),
    ],
    ids=["no standby", "no standby VIP", "full", "no SSH", "outside the cluster", "no answer at all"],
)
def test_a_primary_that_may_well_serve_is_not_called_down(harms: tuple[Harm, ...]):
    assert find_first(harm_cluster(*harms)).code not in {"writes-down", "writes-unknown"}


def test_writes_are_unknown_while_a_node_that_may_have_the_primary_is_silent():
    first = find_first(join_reports(CLUSTER, STOPPED | {B: NodeReport("on", "unknown", silent=True)}))
    assert (first.code, first.text.endswith(f"no answer from {B}")) == ("writes-unknown", True)


@pytest.mark.parametrize(
    ("reason", "is_down"),
    [
        (Finding("commits", "blocks all commits", ""), True),
        (report_read_only(Mock(read_only_by="global")), True),
        (report_read_only(Mock(read_only_by="database")), False),
    ],
)
def test_a_primary_may_refuse_commits(reason: Finding, is_down: bool):
    state = harm_cluster()
    (instance,) = state.instances
    instance = replace(instance, copies=(replace(instance.copies[0], found=(reason,)), instance.copies[1]))
    first = find_first(replace(state, instances=(instance,)))
    assert first.says == f"{DOWN}, because " * is_down + f"krogan2 on {A} {reason.says}"


def test_a_vip_may_be_out_of_the_standbys_reach():
    state = harm_cluster()
    vips = tuple(replace(vip, unreachable_from=(B,)) for vip in state.vips if vip.role == "primary")
    assert find_first(replace(state, vips=vips)).text.startswith(f"{DOWN} as far as {B} can tell")


def test_commits_of_a_pair_may_wait_for_its_standby():
    state = harm_cluster()
    instance = replace(state.instances[0], pair=PairState("waiting", B, "blocks commits", "look"))
    assert find_first(replace(state, instances=(instance,))).text == f"{DOWN}, because krogan2 blocks commits: look"


def test_only_the_change_that_controls_the_servers_gives_advice():
    change = OpenChange("upgrade", (CLUSTER.name,), ("upgrade",), state="unfinished", has_control=True)
    first = find_first(replace(join_reports(CLUSTER, STOPPED), changes=(change,)))
    assert (first.code, first.remedy) == ("writes-down", ("tuchanka", "upgrade"))


def test_patroni_without_its_vip_or_its_etcd_takes_no_writes():
    demoted = replace(patroni.STANDBY, keys=None)
    states = (patroni.seen(replace(patroni.PRIMARY, addresses=())), patroni.seen(demoted, demoted))
    no_vip, no_etcd = (list_reported_problems(state, patroni.CLUSTER)[0] for state in states)
    assert no_vip.startswith(f"{DOWN}, because the VIP")
    assert no_etcd == f"{DOWN}, because no primary accepts them; etcd does not answer on any node"


def test_patroni_stays_stopped_after_a_command():
    stopped = patroni.NodeReport("on", units=dict.fromkeys(patroni.PRIMARY.units, "disabled"))
    assert "it stays stopped" in list_reported_problems(patroni.seen(stopped, stopped), patroni.CLUSTER)[0]


def test_a_stopped_pair_does_not_wait_for_a_node_that_has_answered():
    state = join_reports(
        CLUSTER, dict.fromkeys((A, B), NodeReport("on", "disarmed", keepers={"krogan2": KeeperReport()}))
    )
    assert [*describe_pairs(state)] == ["krogan2 is waiting for the cluster to start"]


def test_the_terminal_shows_the_cause_once():
    report = read_report("@@stack\ninactive\ninactive\n@@boot\ndisabled\n")
    state, console = (
        join_reports(CLUSTER, {A: report, B: report}),
        Console(file=io.StringIO(), width=200, record=True),
    )
    console.print(state_view(state, map_texts(state, CLUSTER)))
    (line,) = (line for line in console.export_text().splitlines() if "not running on" in line)
    assert line == (
        f"  - {DOWN}, because the cluster is not running on any node: "
        "a command has stopped it, so it stays stopped until you run 'tuchanka up tuchanka2'"
    )


def test_a_node_that_is_cut_off_is_not_said_to_wait_for_the_node_that_serves():
    report = RejoinReport(f"waiting for {A}", state="awaiting-peers", remedy=("tuchanka", "restore", "tuchanka2"))
    waits = on(B, stack_running=False, sql={}, rejoin=format_report(report))
    cut_off, waiting = harm_cluster(waits).node(B), harm_cluster(*NO_PRIMARY, waits).node(B)
    assert (cut_off.rejoin.startswith(f"it has not found the primary on {A}"), cut_off.rejoin_remedy) == (True, ())
    assert (waiting.rejoin, waiting.rejoin_remedy) == (report.text, report.remedy)


@pytest.mark.parametrize("state", ["repairing", "paused", "awaiting-primary"])
def test_the_survivor_of_a_failover_is_not_rejoining(state: str):
    report = format_report(RejoinReport("waiting", state=state))

    def list_rejoining(*harms: Harm) -> list[str]:
        findings = list_findings(harm_cluster(*NO_PRIMARY, on(B, rejoin=report), *harms), CLUSTER)
        return [finding.subject for finding in findings if finding.code == "rejoining"]

    assert list_rejoining() == []
    assert list_rejoining(of_node(B, online=False), on(B, stack_running=False)) == [B]


def test_a_node_that_serves_or_was_stopped_no_longer_waits():
    report = format_report(RejoinReport("waiting", state="awaiting-peers"))
    assert not harm_cluster(on(A, rejoin=report)).node(A).rejoin
    assert not harm_cluster(*NO_PRIMARY, on(B, rejoin=report, stays_stopped=True)).node(B).rejoin
