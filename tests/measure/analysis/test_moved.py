"""A database that moves during a trial: where it is afterwards, and whether it is whole."""

from dataclasses import replace

import pytest

from tests.measure.analysis.forged import INSTANCE
from tests.measure.analysis.test_archived import found
from tuchanka.measure.events.kinds import DatabaseMoved, Event

MOVED = DatabaseMoved(120.0, INSTANCE, "krogan9", serving="krogan9", rows=20008, differences=[], gap_s=0.214)
BACK = replace(MOVED, serving=INSTANCE, gap_s=1.02)


@pytest.mark.parametrize(
    ("check", "moves", "outcome", "detail"),
    [
        ("move", [MOVED], "kept", "krogan9 serves, 20008 rows are equal; closed for 0.21 s"),
        ("move", [BACK], "violated", "the database from krogan2 to krogan9 is served by krogan2"),
        ("move", [replace(MOVED, differences=["public.kept differs"])], "violated", "public.kept differs"),
        ("move", [], "not checked", "the move did not finish"),
        ("move taken back", [BACK], "kept", "krogan2 serves, 20008 rows are equal; closed for 1.02 s"),
        ("move taken back", [MOVED], "violated", "the database from krogan2 to krogan9 is served by krogan9"),
    ],
)
def test_a_move(check: str, moves: list[Event], outcome: str, detail: str):
    result = found(check, *moves)
    assert (result.outcome, result.detail) == (outcome, detail)
