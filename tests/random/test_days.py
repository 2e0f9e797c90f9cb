"""After two or three faults and a mishap, tuchanka's advice brings the pair back, and no loss is unannounced."""

import os
from collections.abc import Iterable

import pytest

from tests.random.days.search import Result, search_lab, search_plain_servers

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="real servers need root")

FOUND = (72, 217)
"""With 0.3.0, a foreign timeline keeps the pair down, and a failed read of the WAL discards the sole copy."""
IN_LAB = (2, 4, 6, 10, 13, 18, 23, 29, 72, 217)
PART = 25


def check_results(results: Iterable[Result]) -> None:
    wrong = [str(result) for result in results if result.wrong]
    assert not wrong, "\n".join(wrong)


@pytest.mark.slow
def test_days_that_once_ended_wrong() -> None:
    check_results(search_plain_servers(FOUND, jobs=2))


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("first", range(1, 301, PART))
def test_days_on_plain_servers(first: int) -> None:
    check_results(search_plain_servers(range(first, first + PART), jobs=4))


@pytest.mark.lab
@pytest.mark.apart
@pytest.mark.long
def test_days_in_a_lab() -> None:
    check_results(search_lab(IN_LAB))
