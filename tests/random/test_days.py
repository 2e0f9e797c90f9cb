"""After two or three faults and a mishap, tuchanka's advice brings the pair back, and no loss is unannounced."""

import os
from collections.abc import Callable, Iterator
from contextlib import closing

import pytest

from tests.random.days.search import Result, search_lab, start_search

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="real servers need root")

FOUND = (72, 217)
"""With 0.3.0, a foreign timeline keeps the pair down, and a failed read of the WAL discards the sole copy."""
ONCE_WRONG = (85, 130, 147, 236, 289, 1005)
SAMPLE = (3, 4, 5, 7, 8, 14, 15)
"""These seeds add faults, reactions and mishaps that the seeds above lack."""
IN_LAB = (2, *FOUND)
SEEDS = [*FOUND, *(pytest.param(seed, marks=pytest.mark.long) for seed in (*SAMPLE, *ONCE_WRONG))]
Search = Callable[[int], Result]


def list_selected(request: pytest.FixtureRequest) -> list[int]:
    """Return the seeds of the session's tests that use this fixture."""
    tests = (item for item in request.session.items if item.path == request.path)
    return [test.callspec.params["seed"] for test in tests if request.fixturename in test.fixturenames]


def index_results(results: Iterator[Result]) -> Search:
    ended: dict[int, Result] = {}

    def wait_for_day(seed: int) -> Result:
        while seed not in ended:
            result = next(results)
            ended[result.seed] = result
        return ended.pop(seed)

    return wait_for_day


@pytest.fixture(scope="module")
def plain_servers(request: pytest.FixtureRequest) -> Iterator[Search]:
    with start_search(list_selected(request), jobs=3) as results:
        yield index_results(results)


@pytest.fixture(scope="module")
def one_lab(request: pytest.FixtureRequest) -> Iterator[Search]:
    with closing(search_lab(list_selected(request))) as results:
        yield index_results(results)


def check_day(result: Result) -> None:
    """A failure shows the day's log, since its timing may not recur."""
    if result.wrong:
        pytest.fail(f"{result.log}\n{result}", pytrace=False)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_a_day_on_plain_servers(plain_servers: Search, seed: int) -> None:
    check_day(plain_servers(seed))


@pytest.mark.lab
@pytest.mark.apart
@pytest.mark.long
@pytest.mark.parametrize("seed", IN_LAB)
def test_a_day_in_a_lab(one_lab: Search, seed: int) -> None:
    check_day(one_lab(seed))
