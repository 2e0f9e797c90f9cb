"""A probe without an answer leads neither to advice nor to a repair, under either stack."""

import subprocess
from dataclasses import replace
from itertools import product
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests import clock
from tests.fake_machines import FakeProvider, use_stack
from tests.findings import problems
from tests.refusals import raises_code
from tests.stacks.pacemaker.test_bring_up import world
from tests.stacks.pacemaker.views import CLUSTER, A, B, healthy, seen, view
from tests.stacks.patroni import test_reports as patroni
from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.runner import Completed
from tuchanka.base.sections import MARK_TIMEOUT, TIMED_OUT
from tuchanka.cluster.alarms import judge_alarms, measure_clusters
from tuchanka.cluster.archive import targets
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.cluster.promotability import find_promotion_obstacles
from tuchanka.cluster.state import ClusterState
from tuchanka.cluster.unknowns import find_node_unknowns, find_start_unknowns
from tuchanka.node.restore.local import LocalRestorer
from tuchanka.stacks.common.copies import read_answers
from tuchanka.stacks.common.survey import Host
from tuchanka.stacks.pacemaker.observe.pairs import KeeperReport
from tuchanka.stacks.pacemaker.observe.reports import NodeReport, join_reports
from tuchanka.stacks.pacemaker.operate import switchover
from tuchanka.stacks.pacemaker.render.files import node_settings
from tuchanka.stacks.pacemaker.restore import bring_up, offers, repair
from tuchanka.stacks.pacemaker.restore.needs import may_serve, to_restore
from tuchanka.stacks.patroni import operate, reports
from tuchanka.topology.types import Cluster
from tuchanka.ui.tui.cluster_state import state_view

NO_ANSWER = read_answers({"sql krogan2": TIMED_OUT})
SILENT = NodeReport("on", "armed", silent=True)
KEEPERS = {"krogan2": KeeperReport(runs=True, complete=True, ticket=True)}
PACEMAKER_PROBES = {"crm": None}, {"quorum": ""}, {"sql": NO_ANSWER}, {"silent": True, "stack_running": False}
PATRONI_PROBES = {"keys": None}, {"etcds": {}}, {"answers": NO_ANSWER}, {"silent": True, "units": {}, "addresses": ()}
GUESSES = ("stop", "restore", "tuchanka up", "not streaming", "no primary", "not running", "not started", "blocks")


def drop_answers(report: Any, probes: Any) -> list[Any]:
    """Return the report with each combination of the probes timed out."""
    found = [report]
    for probe in probes:
        found += [replace(earlier, **probe) for earlier in found]
    return found


def list_alarms(state: ClusterState, cluster: Cluster = CLUSTER) -> set[str]:
    return {found.alarm.name for found in judge_alarms(measure_clusters([(cluster, state)], {}, {})) if found.on}


def check_no_guess(state: ClusterState, cluster: Cluster) -> None:
    (instance,) = state.instances
    said = repr(
        [problems(state, cluster), *find_promotion_obstacles(state, instance.name, instance.copies[1]), instance.pair]
    )
    assert not [guess for guess in GUESSES if guess in said], said
    assert "stopped" not in {copy.role for copy in instance.copies}
    assert list_alarms(state, cluster) <= {"Unread", "NotReady"}, said
    if any(copy.silent for copy in instance.copies):
        assert problems(state, cluster)
        assert list_alarms(state, cluster)
    state_view(state, {})


def test_no_timeouts_make_a_healthy_pacemaker_pair_look_broken():
    variants = [
        [*drop_answers(replace(own, keepers=KEEPERS), PACEMAKER_PROBES), SILENT] for own in healthy().values()
    ]
    for first, second in product(*variants):
        state = join_reports(CLUSTER, {A: first, B: second})
        check_no_guess(state, CLUSTER)
        assert may_serve(state)
        assert all(any(find_node_unknowns(state, node)) for node in to_restore(state))


def test_no_timeouts_make_a_healthy_patroni_cluster_look_broken():
    for first, second in product(*(drop_answers(own, PATRONI_PROBES) for own in (patroni.PRIMARY, patroni.STANDBY))):
        check_no_guess(patroni.seen(first, second), patroni.CLUSTER)


@pytest.mark.parametrize(("command", "is_silent"), [("timeout 0.01 sleep 600", True), ("timeout 600 false", False)])
def test_a_timeout_differs_from_a_failure(command: str, is_silent: bool):
    text = subprocess.check_output(["sh", "-c", f"{command} || {{ {MARK_TIMEOUT}; }}"], text=True)
    assert read_answers({"sql krogan2": text}) == ({"krogan2": {"silent": True}} if is_silent else {})
    assert reports.read_report(f"@@units\n@@api krogan2\n{text}").silent is is_silent


def test_a_partition_without_quorum_does_not_speak_for_the_primary():
    looks, minority = healthy(), replace(view(), with_quorum=False, roles={})
    state = join_reports(CLUSTER, {A: replace(looks[A], crm=None), B: replace(looks[B], crm=minority)})
    assert [copy.role for copy in state.instances[0].copies] == ["unknown", "stopped"]


def test_the_only_server_that_takes_writes_is_not_to_be_stopped():
    state = patroni.seen(replace(patroni.PRIMARY, keys={}))
    assert "stop that server" not in repr(problems(state, patroni.CLUSTER))


def test_etcd_that_reports_no_leader_has_no_quorum():
    state = patroni.seen(reports.NodeReport("on", silent=True), replace(patroni.STANDBY, keys=None, leaderless=True))
    assert list_alarms(state, patroni.CLUSTER) == {"NoQuorum"}


@pytest.mark.parametrize("verdict", [{"roles": {("krogan2", A): "Promoted"}}, {"fail_counts": {("krogan2", B): "1"}}])
def test_a_hung_server_that_the_cluster_has_given_up_is_restored(verdict: dict[str, Any]):
    looks = {name: replace(own, crm=replace(view(), **verdict)) for name, own in healthy().items()}
    state = join_reports(CLUSTER, looks | {B: replace(looks[B], sql=NO_ANSWER)})
    assert (to_restore(state), list(find_node_unknowns(state, B))) == ([B], [])


def test_a_cold_start_needs_no_answer_from_a_node_that_is_off_or_unreachable():
    idle = NodeReport("on", "armed")
    assert not any(find_start_unknowns(join_reports(CLUSTER, {A: NodeReport("off", "absent"), B: idle})))
    assert not any(find_start_unknowns(join_reports(CLUSTER, {A: SILENT, B: idle}), away=[A]))


@pytest.mark.parametrize("first", [SILENT, replace(healthy()[A], crm=None, sql=NO_ANSWER)])
def test_no_command_restarts_a_cluster_that_may_be_serving(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first: NodeReport
):
    made = world(tmp_path, monkeypatch, join_reports(CLUSTER, {A: first, B: NodeReport("on", "armed")}))
    monkeypatch.setattr(offers, "observe", lambda *_, **__: made.observe())
    for command in (
        bring_up.bring_up(made.lab, CLUSTER, Silent()),
        offers.plan_cold_start(made.lab, CLUSTER, "restore", Silent()),
        offers.plan_cold_start(made.lab, CLUSTER, "start", Silent()),
        offers.plan_all(made.lab, CLUSTER, force=True),
    ):
        with pytest.raises(DeadlineExceeded, match="an answer from the nodes"):
            clock.run(command)
    assert not made.started


def test_an_etcd_member_that_starts_slowly_keeps_its_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    async def enable(node: Any, _: object) -> None:
        if node.name == B:
            raise DeadlineExceeded("late")

    made = world(tmp_path, monkeypatch, patroni.seen())
    monkeypatch.setattr(operate, "enable", enable)
    with pytest.raises(DeploymentError, match="etcd did not start in time"):
        clock.run(operate.start_etcd(replace(made.lab, topology=patroni.TOPOLOGY), patroni.CLUSTER))
    assert not [step for step in made.provider.steps if "rm -rf" in step.what]


@pytest.mark.parametrize("node", [A, B])
def test_a_standby_is_not_restored_because_a_server_is_slow(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, node: str
):
    looks = healthy() | {node: replace(healthy()[node], sql=NO_ANSWER)}
    made = world(tmp_path, monkeypatch, join_reports(CLUSTER, looks))
    monkeypatch.setattr(repair, "observe", made.observe)
    with pytest.raises(DeadlineExceeded, match="it is unknown whether"):
        clock.run(repair.RemoteRestorer(made.lab, CLUSTER, B, force=True).plan())


@pytest.mark.parametrize("probe", ["stack", "crm", "quorum", "sql krogan2"])
def test_a_node_does_not_restore_itself_after_a_timeout(probe: str):
    settings = node_settings(CLUSTER, B)
    answer = Completed(0, f"@@crm\n{seen('healthy.xml')}\n@@{probe}\n{TIMED_OUT}", "")
    machine = FakeProvider(lambda step: answer if "crm_mon" in step.stdin else None).machine(B)
    machine.on = True
    with raises_code(DeploymentError, "state-unknown", "krogan2"):
        clock.run(LocalRestorer(machine, settings, print).plan())


def test_planned_work_does_not_take_silent_nodes_for_a_stopped_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    silent, (instance,) = join_reports(CLUSTER, {A: SILENT, B: SILENT}), CLUSTER.instances
    lab, states = world(tmp_path, monkeypatch, silent).lab, [silent]

    async def observe(*_: object, **__: object) -> ClusterState:
        return states.pop(0) if states[1:] else states[0]

    monkeypatch.setattr(switchover, "observe", observe)
    use_stack(SimpleNamespace(observe=observe))
    assert "in time" in switchover.standby_refusal(silent, A, CLUSTER.instances)
    with pytest.raises(DeploymentError, match="unknown"):
        clock.run(find_primary_node(lab, CLUSTER, instance))
    archiving = targets.archive_current_wal(lab, instance, lambda _: None)
    for command in (switchover.plan(lab, CLUSTER, instance, None), archiving):
        with pytest.raises(DeadlineExceeded, match="answer"):
            clock.run(command)
    states.append(join_reports(CLUSTER, healthy()))
    assert clock.run(switchover.plan(lab, CLUSTER, instance, None)).target == B


def test_a_warning_at_login_does_not_hide_the_answer() -> None:
    text = 'WARNING:  database "postgres" has a collation version mismatch\nHINT:  Rebuild …\n{"in_recovery" : true}'
    assert read_answers({"sql shop": text}) == {"shop": {"in_recovery": True}}
    assert Host("pg1", {"postgres shop": text}).server("shop") == {"in_recovery": True}
