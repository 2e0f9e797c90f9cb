"""The keeper of a replica: seeded schedules (SCHEDULES=100000 runs more), and the answers that its probes accept."""

import asyncio
import json
import os
from dataclasses import replace
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from tests.manage.replicas.simulation import KEPT, World, play
from tests.postgres.recording import FAILS, RecordingNode
from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.runner import Completed
from tuchanka.node.replica import files, keeper
from tuchanka.node.replica.decision import Memory, ReplicaFacts, State, decide
from tuchanka.node.replica.server import ReplicaSeen

STREAMS = {"json_build_object": json.dumps({"in_recovery": True, "streams": True})}
SILENT = {"json_build_object": FAILS}
STOPPED = {**SILENT, "is-active": Completed(3, "inactive\nfailed\n", "")}
EFFECTS = {"stop": "systemctl stop", "start": "systemctl start", "drop-old": "drop-old"}


def test_no_schedule_discards_an_only_copy_and_each_ends_with_a_following_copy(monkeypatch: pytest.MonkeyPatch):
    async def play_all() -> set[State]:
        states, world = set(), World(Random(0), 0)
        monkeypatch.setattr(keeper, "time", SimpleNamespace(monotonic=lambda: world.now))
        for seed in range(int(os.environ.get("SCHEDULES", "500"))):
            world = World(Random(seed), delay_s=seed % 2 * 3600)
            try:
                states |= await play(world)
            except AssertionError as error:
                error.add_note(f"seed {seed}, {world.keeper.state}: {world}")
                raise
        return states

    assert asyncio.run(play_all()) == {*State}


def test_a_former_nodes_data_is_compared_before_its_start():
    assert decide(ReplicaFacts("shop", 0, data="standby"), Memory(0)) is State.RESTORING


@pytest.mark.parametrize(
    ("now", "replayed", "lacks_wal", "is_stuck"),
    [(11, "0/1", True, True), (9, "0/1", True, False), (11, "0/2", True, False), (11, "0/1", False, False)],
)
def test_only_a_replay_that_keeps_lacking_wal_is_restored(now: int, replayed: str, lacks_wal: bool, is_stuck: bool):
    server = ReplicaSeen(runs=True, in_recovery=True, replayed=replayed, lacks_wal=lacks_wal)
    state = decide(ReplicaFacts("shop", now, data="standby", server=server), Memory(0, replayed="0/1"))
    assert state is (State.RESTORING if is_stuck else State.CATCHING_UP)


@pytest.fixture
def data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name in ("REQUEST", "FOLLOWED", "RESCUE", "DETACHING", "REPORT"):
        monkeypatch.setattr(files, name, str(tmp_path / name))
    (tmp_path / "data").mkdir()
    for name in ("data/standby.signal", "data.old", "FOLLOWED"):
        (tmp_path / name).touch()
    return tmp_path / "data"


def take_round(data: Path, replies: dict, delay_s: int = 0) -> tuple[State, list[str]]:
    node, kept = RecordingNode(replies), replace(KEPT, directories={"data": str(data)})
    real = keeper.Keeper(node, files.ReplicaSettings("a", "prod", delay_s, {}, (kept,)), kept)
    asyncio.run(real.take_round())
    return real.state, node.list_effects(EFFECTS)


@pytest.mark.parametrize(
    ("replies", "state", "effects"),
    [
        (STOPPED, State.STARTING, ["stop", "start"]),
        ({**SILENT, "is-active": FAILS}, State.UNKNOWN, []),
        ({**SILENT, "is-active": "inactive\nunknown\n"}, State.UNKNOWN, []),
        ({**STOPPED, "sh -s mount": FAILS}, State.UNKNOWN, []),
        ({**SILENT, "is-active": "deactivating\ninactive\n", "pgrep": FAILS}, State.RECOVERING, []),
        ({"json_build_object": DeadlineExceeded("psql"), "is-active": "active\ninactive\n"}, State.STREAMING, []),
        ({**STREAMS, "pg_controldata": FAILS}, State.UNKNOWN, []),
        ({**STREAMS, "select true": FAILS}, State.STREAMING, []),
        ({**STREAMS, "select true": "t\n"}, State.DROPPING_OLD, ["drop-old"]),
    ],
)
def test_only_known_answers_lead_to_an_action(data: Path, replies: dict, state: State, effects: list[str]):
    assert take_round(data, replies) == (state, effects)


@pytest.mark.parametrize("order", ["restore", "forc"])
def test_a_delayed_copy_with_unknown_files_needs_force(data: Path, order: str):
    (data / "standby.signal").rename(data / "base")
    Path(files.REQUEST).write_text(order)
    assert take_round(data, STOPPED, delay_s=60) == (State.NOT_STARTING, [])
    assert Path(files.REPORT).read_text().startswith("waiting")


def test_a_directory_that_cannot_be_read_is_not_empty(data: Path):
    Path(files.REQUEST).write_text("restore")
    assert take_round(data / "standby.signal", STOPPED, delay_s=60) == (State.UNKNOWN, [])


def test_a_rescued_copy_starts_only_after_its_verification(data: Path):
    Path(files.RESCUE).write_text("noon")
    mark = (data / "standby.signal").rename(data / files.UNVERIFIED)
    assert take_round(data, STOPPED, delay_s=60) == (State.RESCUING, [])
    mark.rename(data / "base")
    assert take_round(data, STOPPED, delay_s=60) == (State.ISOLATING, ["start"])
