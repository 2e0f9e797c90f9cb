"""Durations in words."""

import pytest

from tuchanka.base.durations import format_duration


@pytest.mark.parametrize(
    ("seconds", "words"),
    [(-5, "1 s"), (89.4, "89 s"), (120, "2 min"), (3599, "1 h"), (12_000, "3 h 20 min"), (7 * 86400, "168 h")],
)
def test_a_duration_has_the_units_that_suit_it(seconds: float, words: str):
    assert format_duration(seconds) == words
