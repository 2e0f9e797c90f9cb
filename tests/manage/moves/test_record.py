"""What is kept of a move between two commands."""

from dataclasses import replace
from pathlib import Path

from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.manage.moves import record
from tuchanka.manage.moves.record import Move

MOVE = Move("krogan2.sh/op", "krogan2", "krogan4", ("sh/op",), serving="krogan2", limits={"sh/op": -1})


def test_a_move_is_found_again_as_it_was_whatever_its_database_is_called(tmp_path: Path):
    record.write(tmp_path, MOVE)
    record.write(tmp_path, replace(MOVE, name="krogan2", serving="krogan4", state="following"))
    assert record.find(tmp_path, MOVE.name) == MOVE
    assert [one.following for one in record.read_all(tmp_path)] == ["krogan2", "krogan4"]


def test_a_move_that_has_ended_is_forgotten(tmp_path: Path):
    record.write(tmp_path, MOVE)
    record.forget(tmp_path, MOVE)
    record.write(tmp_path, MOVE)
    record.forget_all(tmp_path)
    with raises_code(DeploymentError, "no-move"):
        record.find(tmp_path, MOVE.name)
