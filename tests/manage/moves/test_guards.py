"""Which moves and restores exclude each other."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.manage.moves.guards import must_not_undo_hand_over, rival
from tuchanka.manage.moves.record import Move

MOVE = Move("a.shop", "a", "b", ("shop",), serving="a", state="following")
EARLY, CUT, LATE = (datetime(2026, 11, 27, hour, tzinfo=UTC) for hour in (13, 14, 15))
HANDED = replace(MOVE, serving="b", handed_at=CUT.timestamp())


@pytest.mark.parametrize(
    ("source", "target", "database", "refused"),
    [
        ("a", "c", "shop", True),
        ("b", "c", "shop", True),
        ("b@15", "b@17", "other", True),
        ("a", "b", "other", False),
        ("c", "d", "shop", False),
        ("c@15", "c@17", "shop", False),
    ],
)
def test_moves_exclude_each_other_where_they_share_a_database(source: str, target: str, database: str, refused: bool):
    other = Move(source, source, target, (database,), serving=source)
    assert (rival([MOVE], other), rival([other], MOVE)) == ((MOVE, other) if refused else (None, None))


@pytest.mark.parametrize("instance", ["a", "b"])
@pytest.mark.parametrize("at", [EARLY, None])
def test_only_a_restore_that_may_undo_a_cutover_is_refused(instance: str, at: datetime | None):
    must_not_undo_hand_over([MOVE], instance, at)
    must_not_undo_hand_over([HANDED], instance, LATE)
    must_not_undo_hand_over([HANDED], "c", at)
    with raises_code(DeploymentError, "recovery-before-cutover", "2026-11-27 14:00:01 UTC"):
        must_not_undo_hand_over([HANDED], instance, at)
    with raises_code(DeploymentError, "cutover-interrupted"):
        must_not_undo_hand_over([replace(MOVE, state="handing over")], instance, LATE)
