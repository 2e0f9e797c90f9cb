"""After two or three faults and a mishap, tuchanka's advice brings the pair back, and no loss is unannounced."""

import os
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.random.days.history import History, draw_history
from tests.random.days.recorded import FOUND, ONCE_WRONG
from tests.random.days.search import Result, search_lab, start_search
from tests.stacks.pacemaker.real_scheduler import enter_image, list_differences

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="real servers need root")

SAMPLE = (11, 12, 28, 96, 277, 456, 779)
"""These seeds add the faults, reactions and mishaps that the recorded histories lack."""
DAYS = (*FOUND, *map(draw_history, SAMPLE), *ONCE_WRONG)
Search = Callable[[int], Result]


def name_day(history: History) -> str:
    return str(history.seed)


def list_selected(request: pytest.FixtureRequest) -> list[History]:
    """Return the histories of the session's tests that use this fixture."""
    tests = (item for item in request.session.items if item.path == request.path)
    return [test.callspec.params["history"] for test in tests if request.fixturename in test.fixturenames]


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
@pytest.mark.long
@pytest.mark.parametrize("history", DAYS, ids=name_day)
def test_a_day_on_plain_servers(plain_servers: Search, history: History, tmp_path: Path) -> None:
    check_day(plain_servers(history.seed))
    assert list_differences(enter_image(tmp_path)) == []


@pytest.mark.lab
@pytest.mark.apart
@pytest.mark.long
@pytest.mark.parametrize("history", FOUND, ids=name_day)
def test_a_day_in_a_lab(one_lab: Search, history: History) -> None:
    check_day(one_lab(history.seed))
