"""After two or three faults and a mishap, tuchanka's advice brings the pair back, and no loss is unannounced."""

import os
from collections.abc import Iterable, Iterator

import pytest

from tests.random.days.search import Result, play_seeds, search_lab
from tests.random.plain.site import Template, build_template

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="real servers need root")

FOUND = (72, 217)
"""With 0.3.0, a foreign timeline keeps the pair down, and a failed read of the WAL discards the sole copy."""
IN_LAB = (2, 4, 6, 10, 13, 18, 23, 29, 72, 217)
PART = 10


@pytest.fixture(scope="module")
def template() -> Iterator[Template]:
    with build_template() as built:
        yield built


def check_results(results: Iterable[Result], capsys: pytest.CaptureFixture[str]) -> None:
    """Show each day as it ends, and the log of a wrong day, whose timing may not recur."""
    wrong = []
    for result in results:
        wrong += [str(result)] if result.wrong else []
        with capsys.disabled():
            print(f"\n{result.log if result.wrong else ''}{result}", flush=True)
    assert not wrong, "\n".join(wrong)


@pytest.mark.slow
def test_days_that_once_ended_wrong(template: Template, capsys: pytest.CaptureFixture[str]) -> None:
    check_results(play_seeds(template, FOUND, jobs=2), capsys)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("first", range(1, 301, PART))
def test_days_on_plain_servers(template: Template, capsys: pytest.CaptureFixture[str], first: int) -> None:
    check_results(play_seeds(template, range(first, first + PART), jobs=3), capsys)


@pytest.mark.lab
@pytest.mark.apart
@pytest.mark.long
def test_days_in_a_lab(capsys: pytest.CaptureFixture[str]) -> None:
    check_results(search_lab(IN_LAB), capsys)
