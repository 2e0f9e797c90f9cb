"""Each task of each operation fails, times out, is interrupted, is killed, and loses its primary's node.

The tasks' bodies are stand-ins. ``apply/test_standby_limits.py`` has what a failover does to the servers.
"""

import asyncio
import json
import shlex
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from itertools import cycle, product
from pathlib import Path

import pytest

from tests.docs.commands import parse
from tests.fake_machines import FakeProvider
from tests.manage.procedure.operations import Samples, build_procedures, find_builders
from tests.refusals import raises_code
from tests.topologies import spell_out_example
from tuchanka.base.errors import DeadlineExceeded, InputError, MachineError, TuchankaError
from tuchanka.cluster.deployment.folder import STAGES, StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.cluster.open_changes import LEASE_S, OpenChange, join_changes
from tuchanka.cluster.state_store import record as store
from tuchanka.cluster.state_store.journal import (
    JOURNAL,
    ApplyEntry,
    ApplyRun,
    Link,
    UpdateEntry,
    UpgradeEntry,
    write_entry,
)
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.apply import describe_apply
from tuchanka.manage.apply.planning.rebuild import Rebuild
from tuchanka.manage.apply.steps.base import Work
from tuchanka.manage.operations.upgrade import UpgradeRequest, check_online
from tuchanka.manage.procedure import record
from tuchanka.manage.procedure.tasks import Procedure, Task, carry_out
from tuchanka.topology.load import load

TEXT = spell_out_example("servers").replace('provider = "servers"\n', "")
TEXT = TEXT.replace("[network]\n", '[network]\nhost = "10.77.0.254"\n')
TEXT += '[clusters.prod.replicas.reports]\naddress = "10.77.0.14"\nsite = "dc3"\n[archive]\nhost = "qw"\n'
BUILDERS = [*find_builders()]


class Killed(BaseException):
    """Nothing that the command writes afterwards counts."""


ENDS = partial(MachineError, "it broke"), partial(DeadlineExceeded, "it hangs"), asyncio.CancelledError, Killed


class Cluster:
    """A lab whose nodes keep the record that they were sent last."""

    def __init__(self, folder: Path) -> None:
        StateFolder(folder).create(TEXT, "nspawn")
        self.copies, self.away, self.taken = dict[str, str](), set[str](), list[str]()
        self.lab = Lab(StateFolder(folder), load(StateFolder(folder).topology_file), FakeProvider())
        for node in ("pg1", "pg2"):
            self.lab.keep_stages(node, STAGES)
            self.lab.machine(node).run = partial(self._write, node)

    async def _write(self, node: str, argv: list[str], **_: object) -> bool:
        if node in self.away:
            raise MachineError("no route to host", where=node)
        self.copies[node] = argv[-2]
        return True

    def show(self, age_s: int = LEASE_S) -> tuple[OpenChange, ...]:
        return join_changes("prod", (f"{age_s}\n{text}" for text in self.copies.values()))

    def show_survivor(self) -> tuple[OpenChange, ...]:
        return join_changes("prod", (f"{LEASE_S}\n{self.copies[node]}" for node in self.copies.keys() - self.away))

    def run(
        self, procedure: Procedure, last: str = "", end: Callable[[], BaseException] | None = Killed, lost: str = ""
    ) -> None:
        """In the task ``last``, the node ``lost`` goes away, and the command comes to its ``end`` or goes on."""
        file, left = self.lab.path / JOURNAL.name, []

        async def take(task: Task) -> None:
            (change,) = self.show(0)
            assert (change.state, change.step) == ("running", task.name)
            self.taken.append(task.name)
            if task.name == last and lost:
                self.away.add(lost)
            if task.name == last and end:
                left.extend((file.read_text(), {**self.copies}))
                raise end()

        tasks, self.taken = (
            [replace(task, act=partial(take, task), is_measured=False) for task in procedure.tasks],
            [],
        )
        record.abandon_changes(self.lab.path)
        try:
            asyncio.run(carry_out(self.lab, replace(procedure, tasks=tasks), Silent()))
        except Killed:
            file.write_text(left[0])
            self.copies = left[1]
            raise


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    monkeypatch.setattr(store, "write_atomically", lambda file, text, **_: file.write_text(text))
    return Cluster(tmp_path / "lab")


def test_every_operation_is_found(cluster: Cluster):
    found = {procedure.resume[0] for builder in BUILDERS for procedure in build_procedures(builder, cluster.lab)}
    assert found >= {"apply", "update", "upgrade", "move", "archive", "restore", "detach", "hand-back", "leave"}
    assert {"describe_switchover", "describe_standalone", "describe_disaster"} <= {each.__name__ for each in BUILDERS}


@pytest.mark.parametrize("builder", BUILDERS)
def test_an_operation_goes_back_or_is_shown_with_the_command_that_ends_it(cluster: Cluster, builder: Callable):
    for index, built in enumerate(build_procedures(builder, cluster.lab)):
        can_release = bool(index % 2)
        procedure = replace(built, release=partial(asyncio.sleep, 0, can_release))
        for words in filter(
            None, {procedure.resume, *(way for task in procedure.tasks for way in (task.undo, task.resume))}
        ):
            parse(words)
        for (number, task), end in product(enumerate(procedure.tasks), ENDS):
            with pytest.raises(type(end())) as raised:
                cluster.run(procedure, task.name, end)
            is_error = isinstance(raised.value, TuchankaError)
            is_unchanged = all(earlier.is_preparation for earlier in procedure.tasks[: number + 1])
            if end is not Killed and (is_unchanged or (is_error and can_release)):
                assert cluster.show() == ()
                continue
            (change,) = cluster.show()
            assert (change.state, change.step, change.holds) == ("unfinished", task.name, task.holds)
            assert f"'tuchanka {shlex.join(task.resume or procedure.resume)}'" in str(change)
            assert not is_error or change.advise() in raised.value.hint
            cluster.run(procedure)
            assert (cluster.taken, cluster.show()) == ([task.name for task in procedure.tasks], ())


@pytest.mark.parametrize("builder", BUILDERS)
def test_after_a_failover_in_any_task_both_nodes_show_the_command_that_ends_the_operation(
    cluster: Cluster, builder: Callable
):
    for procedure, lost in zip(build_procedures(builder, cluster.lab), cycle(("pg1", "pg2"))):
        names = [task.name for task in procedure.tasks]
        for (number, task), end, is_back in product(
            enumerate(procedure.tasks), (None, ENDS[0], Killed), (False, True)
        ):
            with pytest.raises(type(end())) if end else nullcontext():
                cluster.run(replace(procedure, release=partial(asyncio.sleep, 0, False)), task.name, end, lost)
            shown = cluster.show_survivor()
            assert cluster.show() == shown, "the node that returns has an older record"
            is_unchanged = all(earlier.is_preparation for earlier in procedure.tasks[: number + 1])
            if end is None or (end is not Killed and is_unchanged):
                assert shown == ()
            else:
                ways = task.resume or procedure.resume, task.undo, task.holds
                assert [(own.state, own.step, own.resume, own.undo, own.holds) for own in shown] == [
                    ("unfinished", task.name, *ways)
                ]
            cluster.away = set() if is_back else {lost}
            cluster.run(procedure)
            assert (cluster.taken, cluster.show_survivor(), cluster.show()) == (names, (), ())
            cluster.away = set()


def test_the_rebuild_of_a_lost_node_leaves_the_change_of_the_topology_unfinished(cluster: Cluster):
    samples = Samples(cluster.lab, is_on=False, is_full=False)
    topology = cluster.lab.topology
    rebuilds = {"prod": Rebuild(topology, topology.cluster("prod"), topology)}
    samples.known[Work] = Work((), (), (), ("prod",), rebuilds=rebuilds)
    samples.known[ApplyRun] = changes.begin_change(cluster.lab.path, [], TEXT)
    procedure = samples.call(describe_apply)
    cluster.run(procedure)
    assert "record" not in [task.name for task in procedure.tasks]
    assert [(change.state, change.resume) for change in cluster.show()] == [("unfinished", procedure.resume)]
    assert changes.read_unfinished_changes(cluster.lab.path) == [samples.known[ApplyRun]]


def make_procedure(**more: Callable) -> Procedure:
    tasks = Task("check", repr, is_preparation=True), Task("stop", repr, ("a hold",), has_control=True)
    return Procedure(UpdateEntry("prod"), ("prod",), ("update", "prod"), tasks, None, **more)


def test_a_second_attempt_that_fails_early_keeps_the_holds_of_the_first(cluster: Cluster):
    for last, end in ("stop", Killed), ("check", ENDS[0]), ("check", Killed):
        with pytest.raises(type(end())):
            cluster.run(make_procedure(), last, end)
        assert [(change.holds, change.has_control) for change in cluster.show()] == [(("a hold",), True)]


def test_a_failed_release_is_named_beside_the_first_error(cluster: Cluster):
    async def release() -> bool:
        raise MachineError("pg1 is off")

    with pytest.raises(MachineError, match="it broke") as raised:
        cluster.run(make_procedure(release=release), "stop", ENDS[0])
    assert "(pg1 is off); the update of prod stays open: it holds a hold" in raised.value.hint


def test_a_node_that_has_missed_the_end_is_overruled_and_told_at_the_next_start(cluster: Cluster):
    with pytest.raises(Killed):
        cluster.run(make_procedure(), "stop")
    cluster.away = {"pg2"}
    cluster.run(make_procedure())
    assert ("a hold" in cluster.copies["pg2"], cluster.show()) == (True, ())
    cluster.away = set()
    asyncio.run(record.end_stopping_changes(cluster.lab, ["prod"]))
    assert cluster.copies == {"pg1": "", "pg2": ""}


def test_the_nodes_get_only_the_reports_and_the_state_of_apply_outlasts_its_report(cluster: Cluster):
    folder, procedure = cluster.lab.path, replace(make_procedure(), entry=ApplyEntry())
    failed = changes.begin_change(folder, [], "# the first topology")
    changes.record_outcome(folder, failed, "failed")
    last = changes.begin_change(folder, [], "# the second topology")
    changes.record_note(folder, "replaced", "pg3", "# the topology with pg3")
    with pytest.raises(Killed):
        cluster.run(procedure, "stop")
    copy = json.loads(cluster.copies["pg1"])
    assert (copy.keys(), "# the" in cluster.copies["pg1"]) == ({"serial", "changes"}, False)
    cluster.run(procedure)
    assert [run.number for run in changes.read_unfinished_changes(folder)] == [2, 1]
    changes.record_outcome(folder, last, changes.DONE)
    changes.record_note(folder, "replaced", "pg3", "")
    assert [run.outcome for run in changes.read_changes(folder)] == ["failed", changes.DONE]
    assert JOURNAL.read(folder) is None


def test_an_online_upgrade_is_refused_while_the_data_is_partly_converted(cluster: Cluster):
    write_entry(cluster.lab.path, UpgradeEntry("shop", link=Link("pg1", 17, 18)))
    prod = cluster.lab.topology.cluster("prod")
    with raises_code(InputError, "move-in-progress", "--method link"):
        asyncio.run(check_online(cluster.lab, UpgradeRequest(prod, prod.instance("shop"), 18), Silent()))
