"""A recovery in place: no cluster starts unverified data."""

from collections.abc import Mapping
from typing import Any

import pytest

from tests import clock
from tests.cluster.archive.recoveries import COPY, EFFECTS, FORGET, IS_RESTORED, PATHS, POINT, RECOVERS, REPLAY, STOP
from tests.cluster.archive.test_apart import LOG
from tests.postgres.recording import FAILS, RecordingNode
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, MachineError
from tuchanka.node.archive.restore import refill

HAS_OLD = {"set-aside.* echo old": "old"}
RESTORE = ["await unit", *STOP, "make parents", "mark", "tell", *COPY, "prune tablespaces", "remember"]
FINISH = ["verify", "stop server", *FORGET, "strip", "standby", "permit", "unmark"]
ELSEWHERE = {"pg_walfile_name": "00000004|2\t0/4000128\tno recovery target specified\n"}


@pytest.mark.parametrize(
    ("replies", "effects"),
    [
        ({}, [*RESTORE, *REPLAY, *FINISH]),
        (IS_RESTORED, ["await unit", *REPLAY, *FINISH]),
        ({"^cat ": "the key of another target"}, [*RESTORE, *REPLAY, *FINISH]),
    ],
)
def test_data_is_marked_until_it_is_verified(replies: Mapping[str, Any], effects: list[str]):
    node = RecordingNode(replies, RECOVERS)
    recovered = clock.run(refill(node, PATHS, 5432, POINT, node.note))
    assert node.list_effects(EFFECTS) == effects
    assert str(recovered).startswith("the recovery has ended on timeline 2 at LSN 0/4000100")


@pytest.mark.parametrize(
    ("replies", "why", "effects"),
    [
        (ELSEWHERE, "instead of 0/4000100", ["verify", "stop server", *FORGET]),
        ({" wait_for_replay ": FAILS}, "the server has not started", FORGET),
        ({" wait_for_replay ": FAILS, "^tail": "LOG:  redo done"}, "the server has stopped; see /", FORGET),
    ],
)
def test_a_failed_recovery_stays_marked(replies: Mapping[str, Any], why: str, effects: list[str]):
    node = RecordingNode(replies, IS_RESTORED, RECOVERS)
    with raises_code(DeploymentError, "target-not-reached", why):
        clock.run(refill(node, PATHS, 5432, POINT, node.note))
    assert node.list_effects(EFFECTS) == ["await unit", *REPLAY, *effects]


def test_a_lost_connection_leaves_the_replay_to_the_next_run():
    node = RecordingNode({"pg_walfile_name": MachineError("is off")}, HAS_OLD, IS_RESTORED, RECOVERS)
    with pytest.raises(MachineError):
        clock.run(refill(node, PATHS, 5432, POINT, node.note))
    assert node.list_effects(EFFECTS) == ["await unit", *REPLAY, "verify"]


def test_a_tablespace_that_stops_the_replay_twice_is_a_failure():
    node = RecordingNode({" wait_for_replay ": [FAILS, FAILS, ""], "^tail": LOG}, IS_RESTORED, RECOVERS)
    with pytest.raises(DeploymentError):
        clock.run(refill(node, PATHS, 5432, POINT, node.note))
    assert len(node.find_all("^sh -s tablespace ")) == 1
