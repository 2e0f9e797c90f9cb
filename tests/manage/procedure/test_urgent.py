"""Switchovers, forced starts and the detach after a disaster depend on no silent node, and on no journal."""

import asyncio
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest

from tests import clock
from tests.manage.procedure.operations import Samples
from tests.manage.procedure.test_every_operation import Cluster, Killed, cluster  # noqa: F401 - a fixture
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, SwitchoverRefused
from tuchanka.cluster.contract.operate import Switch
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.state_store.journal import (
    JOURNAL,
    SwitchoverEntry,
    read_entry,
    read_journal,
    tolerate_failures,
    write_entry,
)
from tuchanka.manage.operations import forced_start, recovery, switchover
from tuchanka.manage.procedure.record import abandon_changes, end_stopping_changes
from tuchanka.manage.procedure.tasks import Procedure, carry_out
from tuchanka.manage.replicas.disaster import describe_disaster

# ruff: noqa: F811
URGENT = [
    switchover.describe_switchover,
    forced_start.describe_restore,
    forced_start.describe_cluster_start,
    forced_start.describe_standalone,
    describe_disaster,
]
TASK_S = 2.0


def build(cluster: Cluster, builder: Callable[..., Procedure]) -> Procedure:
    return Samples(cluster.lab, is_on=False, is_full=False).call(builder)


def run_tasks(deployment: Deployment, procedure: Procedure, watch: Callable[[], object] = lambda: None) -> float:
    """Run the procedure with tasks that take ``TASK_S`` each, and return the further time on the test's clock."""
    taken = []

    async def take(name: str) -> None:
        watch()
        taken.append(name)
        await asyncio.sleep(TASK_S)

    async def run() -> float:
        tasks = [replace(task, act=partial(take, task.name), is_measured=False) for task in procedure.tasks]
        began = time.monotonic()
        await carry_out(deployment, replace(procedure, tasks=tasks, find_result=None), Silent())
        return time.monotonic() - began - TASK_S * len(tasks)

    delay_s = clock.run(run())
    assert taken == [task.name for task in procedure.tasks]
    return delay_s


def delay_node(cluster: Cluster, node: str, seconds: float) -> None:
    machine = cluster.lab.machine(node)
    answer = machine.run

    async def answer_late(*words: object, **options: object) -> object:
        await asyncio.sleep(seconds)
        return await answer(*words, **options)

    machine.run = answer_late


@pytest.mark.parametrize("builder", URGENT)
@pytest.mark.parametrize(("silent", "other"), [("pg1", "pg2"), ("pg2", "pg1")])
def test_a_silent_node_delays_nothing(cluster: Cluster, builder: Callable, silent: str, other: str):
    delay_node(cluster, silent, 3600)
    shown = []
    delay_s = run_tasks(cluster.lab, build(cluster, builder), lambda: shown.extend(cluster.show(0)))
    assert delay_s == pytest.approx(0, abs=0.01)
    assert [change.step for change in shown] == [task.name for task in build(cluster, builder).tasks]
    assert cluster.show() == ()
    assert cluster.copies[other], "this record has to overrule any that reaches the silent node late"


def test_a_slow_node_is_told_the_end(cluster: Cluster):
    delay_node(cluster, "pg2", 0.75 * TASK_S)
    run_tasks(cluster.lab, build(cluster, switchover.describe_switchover))
    assert cluster.copies == {"pg1": "", "pg2": ""}


@pytest.mark.parametrize("builder", [*URGENT, recovery.describe_recovery])
@pytest.mark.parametrize("defect", ["damaged", "unwritable"])
def test_a_repair_goes_on_without_the_journal(cluster: Cluster, builder: Callable, defect: str):
    file, warnings = cluster.lab.path / JOURNAL.name, []
    if defect == "damaged":
        file.parent.mkdir()
        file.write_text("{")
    else:
        file.parent.symlink_to("missing")
    with tolerate_failures(warnings.append):
        abandon_changes(cluster.lab.path)
        run_tasks(cluster.lab, build(cluster, builder))
        asyncio.run(end_stopping_changes(cluster.lab, ["prod"]))
    assert len(warnings) == 1
    if defect == "damaged":
        assert (file.read_text(), cluster.copies) == ("{", {})
        with raises_code(DeploymentError, "state-unreadable"):
            read_journal(cluster.lab.path)


@pytest.mark.parametrize("builder", URGENT)
@pytest.mark.parametrize("has_lock", [False, True])
def test_nothing_is_written_without_a_majority_of_nodes(cluster: Cluster, builder: Callable, *, has_lock: bool):
    folder = cluster.lab.folder
    hold = Mock(folder=folder, has_majority_of_nodes=False) if has_lock else None
    journals = []
    servers = Servers(cluster.lab.topology, hold, folder)
    run_tasks(servers, build(cluster, builder), lambda: journals.append(JOURNAL.read(folder.path)))
    assert {*journals} == {None}


@pytest.mark.parametrize("builder", URGENT)
def test_a_start_of_the_cluster_ends_the_killed_change(cluster: Cluster, builder: Callable):
    procedure = build(cluster, builder)
    with pytest.raises(Killed):
        cluster.run(procedure, procedure.tasks[-1].name)
    assert [change.has_control for change in cluster.show()] == [False]
    asyncio.run(end_stopping_changes(cluster.lab, ["prod"]))
    assert (cluster.show(), JOURNAL.read(cluster.lab.path)) == ((), None)


class Stack:
    """A stack whose primary is on pg2, after a switchover from pg1. Its ``unfit`` node can't take over."""

    def __init__(self, unfit: str = "") -> None:
        self.unfit, self.catch_up, self.switch_over = unfit, AsyncMock(), AsyncMock()

    async def plan_switchover(self, *arguments: object) -> Switch:
        if arguments[-1] == self.unfit:
            raise SwitchoverRefused("it is off")
        return Switch("shop", "pg2", str(arguments[-1] or "pg1"), "0/0")


@pytest.mark.parametrize(
    ("age_s", "is_own_change", "unfit", "target"),
    [(0, True, "", "pg2"), (3600, True, "", "pg1"), (0, False, "", "pg1"), (0, True, "pg2", "pg1")],
)
def test_only_a_prompt_repetition_of_the_command_keeps_the_target(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, age_s: int, is_own_change: bool, unfit: str, target: str
):
    lab, stack, entry = cluster.lab, Stack(unfit), SwitchoverEntry("shop", target="pg2", began=time.time() - age_s)
    write_entry(lab.path, entry)
    monkeypatch.setattr(switchover, "stack_of", lambda _: stack)
    monkeypatch.setattr(switchover, "_check_target", AsyncMock())
    prod = lab.topology.cluster("prod")
    work = switchover.switch_over(
        lab, prod, prod.instance("shop"), Silent(), measure=False, prewarm_s=0, is_own_change=is_own_change
    )
    assert asyncio.run(work).result.target == target
    assert stack.switch_over.call_count == (target == "pg1")
    assert read_entry(lab.path, SwitchoverEntry("shop")) == (SwitchoverEntry("shop") if is_own_change else entry)
