"""What a restore does when what it chose comes to nothing."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest

from tests import clock
from tests.fake_machines import FakeProvider
from tests.refusals import raises_code
from tests.stacks.pacemaker.test_restore_method import BEHIND, DIVERGED, NODE
from tests.stacks.pacemaker.views import healthy, plan_for
from tuchanka.base.errors import CommandFailed, DeploymentError
from tuchanka.cluster.state import ClusterState
from tuchanka.node.restore.facts import METHODS, Seen
from tuchanka.node.restore.local import LocalRestorer
from tuchanka.node.restore.plan import RestoreStep
from tuchanka.node.restore.restorer import Steps
from tuchanka.stacks.pacemaker.observe.reports import join_reports
from tuchanka.stacks.pacemaker.render.files import node_settings
from tuchanka.stacks.pacemaker.restore import repair as restore
from tuchanka.topology.load import load

CLUSTER = load(None).cluster("tuchanka2")


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


class Played(LocalRestorer):
    """A node with this data, where some methods fail: as a command, or because the standby doesn't stream."""

    def __init__(self, seen: Seen, *, fails: set[str], mute: set[str], said: str = "") -> None:
        super().__init__(AsyncMock(), node_settings(CLUSTER, NODE), lambda _: None)
        self.seen, self.fails, self.mute, self.said = seen, fails, mute, said
        self.done: list[str] = []

    async def do_step(self, step: RestoreStep, _note: object) -> None:
        self.done.append(step.action)
        if step.action in self.fails:
            raise CommandFailed(NODE, step.action, 1, "it did not work")

    async def plan(self) -> Steps:
        seen = replace(self.seen, tried=frozenset(self.failed_methods["krogan2"]))
        return plan_for((seen,), NODE, force=False)

    async def wait_for_standbys(self, _names: tuple[str, ...]) -> list[str]:
        last = [action for action in self.done if action in METHODS][-1]
        return ["krogan2"] if last in self.mute else []

    async def run(self, *steps: RestoreStep) -> list[str]:
        with patch("tuchanka.node.postgres.trial_start.last_words", AsyncMock(return_value=self.said)):
            await self.carry_out(steps or await self.plan())
        return [action for action in self.done if action in {*METHODS, "recover"}]


@pytest.mark.anyio
@pytest.mark.parametrize(
    ("seen", "fails", "mute", "done"),
    [
        (DIVERGED, set(), set(), ["rewind"]),
        (DIVERGED, {"rewind"}, set(), ["rewind", "base-backup"]),
        (DIVERGED, set(), {"rewind"}, ["rewind", "base-backup"]),
        (BEHIND, set(), {"restart"}, ["restart", "recover", "base-backup"]),
        (BEHIND, {"recover"}, set(), ["restart", "recover", "base-backup"]),
    ],
)
async def test_what_fails_is_given_up_for_a_base_backup(seen: Seen, fails: set[str], mute: set[str], done: list[str]):
    assert await Played(seen, fails=fails, mute=mute).run() == done


@pytest.mark.anyio
async def test_after_a_base_backup_there_is_nothing_left_to_try():
    played = Played(DIVERGED, fails={"rewind"}, mute={"base-backup"})
    with raises_code(DeploymentError, "not-streaming", "although its data was copied"):
        await played.run()


@pytest.mark.anyio
async def test_what_the_server_complains_of_is_quoted_and_costs_no_copy_that_would_not_help():
    said = 'could not access file "my_audit": No such file or directory'
    played = Played(BEHIND, fails=set(), mute={"restart"}, said=said)
    with pytest.raises(
        DeploymentError, match=r"krogan2 can't start: could not access file .*a new copy would not help"
    ):
        await played.run()
    assert "base-backup" not in played.done


@pytest.mark.anyio
async def test_running_work_is_awaited_before_a_new_plan():
    played = Played(DIVERGED, fails=set(), mute=set())
    assert await played.run(RestoreStep("attach", "krogan2", "attach")) == ["rewind"]
    assert played.done[0] == "attach"


@pytest.mark.anyio
async def test_any_other_failure_ends_the_restore():
    played = Played(DIVERGED, fails={"forget-score"}, mute=set())
    with pytest.raises(CommandFailed):
        await played.run()


def test_a_node_that_came_back_quickly_is_restored_only_after_its_fencing(monkeypatch: pytest.MonkeyPatch):
    looks = iter([True, True, False])
    seen: list[bool] = []

    class Looked:
        def node(self, _name: str) -> Any:
            seen.append(next(looks))
            return type("Node", (), {"unclean": seen[-1]})

    async def observe(*_: Any) -> Any:
        return Looked()

    monkeypatch.setattr(restore, "observe", observe)
    lab: Any = None
    clock.run(restore.wait_fenced(lab, CLUSTER, NODE))
    assert seen == [True, True, False]


@pytest.mark.parametrize(
    ("looks", "starts"),
    [
        ([{}, {"state": "streaming"}], 0),
        ([{"stack_running": False}, {}, {"state": "streaming"}], 1),
        ([{"stack_running": False, "unclean": True}, {"stack_running": False}, {"state": "streaming"}], 1),
        ([{"stack_running": False, "power": "off"}, {"state": "streaming"}], 0),
    ],
)
def test_a_pacemaker_that_was_not_let_in_is_started_again(
    monkeypatch: pytest.MonkeyPatch, looks: list[dict[str, Any]], starts: int
):
    left = iter(looks)
    started: list[str] = []

    async def observe(*_: Any) -> ClusterState:
        return standing(**next(left))

    async def join_node(_cluster: Any, node: Any) -> None:
        started.append(node.name)

    monkeypatch.setattr(restore, "observe", observe)
    monkeypatch.setattr(restore, "join_node", join_node)
    provider = FakeProvider()
    lab: Any = SimpleNamespace(machine=provider.machine, topology=load(None))
    assert clock.run(restore.RemoteRestorer(lab, CLUSTER, NODE).wait_for_standbys(["krogan2"])) == []
    assert started == [NODE] * starts


@pytest.mark.parametrize(
    ("changes", "over"),
    [({}, True), ({"fail_counts": {"krogan2": "1"}}, False), ({"standby": True}, False)],
)
def test_a_restore_does_not_wait_for_what_failed_on_other_nodes(changes: dict[str, Any], over: bool):
    state = standing(state="streaming", **changes)
    nodes = tuple(one if one.name == NODE else replace(one, fail_counts={"krogan2": "1"}) for one in state.nodes)
    assert restore.only_counts_failures(replace(state, nodes=nodes), CLUSTER, NODE) is over


def standing(*, state: str | None = None, **changes: Any) -> ClusterState:
    """The cluster while the copy on the node has this state of replication."""
    seen = join_reports(CLUSTER, healthy())
    copies = [replace(copy, state=state) if copy.node == NODE else copy for copy in seen.instances[0].copies]
    nodes = [replace(node, **changes) if node.name == NODE else node for node in seen.nodes]
    return replace(seen, nodes=tuple(nodes), instances=(replace(seen.instances[0], copies=tuple(copies)),))
