"""What ``tuchanka fence`` decides, and how it reads a device's answer."""

import asyncio
from dataclasses import replace

import pytest

from tests.fake_machines import FakeProvider
from tests.refusals import raises_code
from tests.stacks.pacemaker.views import CLUSTER, A, B, healthy, seen
from tuchanka.base.errors import DeadlineExceeded, DeploymentError, SwitchoverRefused
from tuchanka.base.runner import Completed
from tuchanka.cluster.contract.fence import DeviceAnswer, FencingPlan
from tuchanka.cluster.state import ClusterState
from tuchanka.manage.operations.fence import require_device
from tuchanka.measure.events.journal import Fencing as Done
from tuchanka.node.crm import read_quorum
from tuchanka.stacks.pacemaker.observe.reports import join_reports
from tuchanka.stacks.pacemaker.operate import fence
from tuchanka.stacks.pacemaker.render.fencing import agent_input
from tuchanka.stacks.pacemaker.timing.timeouts import FAST
from tuchanka.topology.failover import Fencing, FencingDevice

STATE = join_reports(CLUSTER, healthy())
DEVICE = FencingDevice(B, "fence_ipmilan", {"ip": "192.0.2.1"}, bmc=True)
FENCED = replace(CLUSTER, fencing=Fencing(("device", "watchdog"), (DEVICE,)))


def node(state: ClusterState, name: str, **changes: object) -> ClusterState:
    nodes = tuple(replace(one, **changes) if one.name == name else one for one in state.nodes)  # type: ignore[arg-type]
    return replace(state, nodes=nodes)


def test_a_standby_is_fenced_by_the_other_node_and_costs_no_primary():
    assert fence.plan(STATE, CLUSTER, B) == FencingPlan(A, ())


def test_the_primary_is_fenced_where_a_standby_can_take_over_and_its_cost_is_named():
    assert fence.plan(STATE, CLUSTER, A) == FencingPlan(B, ("krogan2",))


def test_the_last_node_that_runs_the_cluster_fences_nobody():
    alone = node(STATE, B, stack_running=False, online=False)
    with raises_code(DeploymentError, "no-other-node"):
        fence.plan(alone, CLUSTER, A)


def test_a_primary_without_a_fit_standby_is_not_fenced():
    (instance,) = STATE.instances
    copies = tuple(replace(one, state=None) if one.node == B else one for one in instance.copies)
    with raises_code(SwitchoverRefused, "would-lose-quorum", "krogan2 would stop"):
        fence.plan(replace(STATE, instances=(replace(instance, copies=copies),)), CLUSTER, A)


def test_without_quorum_nobody_is_fenced():
    with raises_code(SwitchoverRefused, "would-lose-quorum", "no quorum"):
        fence.plan(replace(STATE, quorum=replace(STATE.quorum, quorate=False)), CLUSTER, B)


def test_a_node_whose_vote_the_others_need_is_not_fenced():
    few = replace(STATE, quorum=replace(STATE.quorum, votes=2))
    with raises_code(SwitchoverRefused, "would-lose-quorum"):
        fence.plan(few, CLUSTER, B)


def test_of_a_pair_without_a_witness_one_node_is_a_quorum():
    alone = replace(CLUSTER, witness=False)
    pair = replace(STATE, quorum=read_quorum(seen("pair.txt"), witness=False))
    assert fence.plan(pair, alone, B) == FencingPlan(A, ())
    assert not pair.quorum.spares(2)


def test_the_agent_is_told_what_pacemaker_would_tell_it_and_no_password():
    told = agent_input(DEVICE, FENCED, replace(FAST, fencing=Fencing(FENCED.fencing.levels)), "status")
    lines = told.splitlines()
    assert lines[:3] == ["action=status", f"nodename={B}", "ip=192.0.2.1"]
    assert not [line for line in lines if line.startswith(("pcmk_", "watchdog_timeout", "password="))]
    assert f"ipmitool_path=/usr/lib/tuchanka/fencing/ipmitool-{B}" in lines


@pytest.mark.parametrize(
    ("answer", "says", "problem"),
    [
        (Completed(0, "Status: ON\n", ""), "on", ""),
        (Completed(2, "Status: OFF\n", ""), "off", ""),
        (Completed(1, "", "first\nERROR: no route\n"), "", "ERROR: no route"),
        (Completed(1, "", ""), "", "fence_ipmilan ended with status 1"),
        (DeadlineExceeded("had not ended after 30 s"), "", "had not ended after 30 s"),
    ],
)
def test_an_answer_is_read_by_the_agent_s_status(answer: Completed | Exception, says: str, problem: str):
    async def ask() -> DeviceAnswer:
        provider = FakeProvider([("fence_ipmilan", answer)])
        machine = provider.machine(A)
        await machine.power_on()
        return await fence._ask(machine, "fence_ipmilan", "action=status\n")

    asked = asyncio.run(ask())
    assert (asked.by, asked.says, asked.problem) == (A, says, problem)


def test_a_node_without_a_device_can_not_be_asked():
    with raises_code(DeploymentError, "no-fencing-device"):
        require_device(CLUSTER, A)


def test_what_is_told_of_a_fencing_is_of_this_one_and_of_this_node():
    before, now = (Done(B, A, f"fence-{B}", t, t + 0.5, well=True) for t in (100.0, 200.0))
    other = Done(A, B, f"fence-{A}", 300.0, 300.5, well=True)
    assert fence.latest((before, now, other), B, (before,)) == now
    assert fence.latest((before, other), B, (before,)) is None
