"""What a replica's keeper does in each state."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.cluster.archive.recoveries import ARCHIVE, EFFECTS
from tests.manage.replicas.simulation import KEPT
from tests.postgres.recording import FAILS, RecordingNode
from tuchanka.base.errors import DeploymentError, NeedsAdministrator
from tuchanka.node.replica import actor, files
from tuchanka.node.replica.decision import ReplicaFacts, State
from tuchanka.node.restore.plan import RestoreStep

FACTS = ReplicaFacts("shop", 0)
NAMES = {
    **{name: EFFECTS[name] for name in ("await unit", "stop unit", "restore")},
    "stop": "systemctl stop",
    "start": "systemctl start",
    "drain": "kill -TERM",
    "show": "set application_name",
}


@pytest.fixture(autouse=True)
def own_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("REQUEST", "FOLLOWED", "RESCUE", "REPORT"):
        monkeypatch.setattr(files, name, str(tmp_path / name))


def make_actor(*replies: dict) -> actor.Actor:
    return actor.Actor(RecordingNode(*replies), files.ReplicaSettings("a", "prod", 0, {}, (KEPT,)), KEPT)


@pytest.mark.parametrize(
    ("state", "effects"),
    [
        (State.DELAYING, ["show"]),
        (State.COPYING, ["await unit"]),
        (State.RELEASING, ["stop unit"]),
        (State.REBUILDING, ["stop", "restore", "start"]),
        (State.RECONFIGURING, ["drain", "stop", "start"]),
    ],
)
def test_each_state_has_its_action(state: State, effects: list[str]):
    Path(files.RESCUE).touch()
    keeper = make_actor(ARCHIVE)
    asyncio.run(keeper.act(state, FACTS))
    assert keeper.machine.list_effects({name: NAMES[name] for name in effects}) == effects
    assert Path(files.RESCUE).exists() == (state is not State.RELEASING)
    assert Path(files.REPORT).exists() == (state is State.REBUILDING)


def test_a_delayed_copy_is_not_stopped_without_a_backup():
    keeper = make_actor({" info$": "[]"}, ARCHIVE)
    with pytest.raises(DeploymentError, match="has no backup yet"):
        asyncio.run(keeper.act(State.REBUILDING, FACTS))
    assert keeper.machine.list_effects(NAMES) == []


@pytest.mark.parametrize(("answer", "followed"), [("forced:noon", "noon"), (FAILS, "dawn")])
def test_the_mark_of_a_forced_start_is_taken_only_from_a_primary(answer, followed: str):
    Path(files.FOLLOWED).write_text("dawn")
    asyncio.run(make_actor({"forced:": answer}).act(State.STREAMING, replace(FACTS, has_followed=True)))
    assert Path(files.FOLLOWED).read_text() == followed


@pytest.mark.parametrize(
    ("action", "request_", "runs"),
    [("delta", "", 1), ("base-backup", "", 1), ("delta", "restore", 2), ("rewind", "", 2)],
)
def test_only_an_administrator_repeats_a_full_copy_soon(monkeypatch, action: str, request_: str, runs: int):
    steps, done = [RestoreStep(action, "shop", "")], []

    async def plan() -> list[RestoreStep]:
        return steps

    async def carry_out(planned: list[RestoreStep]) -> None:
        done.append(planned)

    monkeypatch.setattr(actor, "ReplicaRestorer", lambda *_: SimpleNamespace(plan=plan, carry_out=carry_out))
    keeper, facts = make_actor(), replace(FACTS, request=request_)
    asyncio.run(keeper.act(State.RESTORING, facts))
    with suppress(NeedsAdministrator):
        asyncio.run(keeper.act(State.RESTORING, facts))
    assert done == runs * [steps]


def test_a_report_is_logged_only_when_it_changes():
    keeper, lines = make_actor(), []
    keeper.log = lines.append
    for text in ("copying", "copying", "starting"):
        keeper.report("working", text)
    assert (lines, Path(files.REPORT).read_text()) == (["copying", "starting"], "working starting")
