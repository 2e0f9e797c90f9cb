"""Plays the histories of many seeds."""

import time
import traceback
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial

from tests.random.days.commands import load_program
from tests.random.days.day import Day
from tests.random.days.history import draw_history
from tests.random.days.jobs import run_jobs
from tests.random.days.lab import LabSite, build_lab
from tests.random.mortal import Wrong
from tests.random.plain.site import Template, build_template
from tuchanka.base.errors import TuchankaError


@dataclass(frozen=True)
class Result:
    """``wrong`` is empty if the day has ended well."""

    seed: int
    wrong: str
    story: Sequence[str]
    counts: Counter[str]
    seconds: float
    log: str

    def __str__(self) -> str:
        head = f"seed {self.seed} ({self.seconds:.0f} s): {f'WRONG: {self.wrong}' if self.wrong else 'passed'}"
        return "\n    ".join([head, *(self.story if self.wrong else ())])


def play_seed(place: Template | LabSite, seed: int) -> Result:
    began, wrong = time.monotonic(), ""
    with place.start_site() as site:
        day = Day(site, draw_history(seed))
        try:
            day.play()
        except Wrong as error:
            wrong = str(error)
        except (AssertionError, TuchankaError):
            wrong = traceback.format_exc()
        return Result(seed, wrong, day.story, day.counts, time.monotonic() - began, site.read_log())


def search_plain_servers(seeds: Sequence[int], jobs: int) -> Iterator[Result]:
    """Yield the results as the days end."""
    with start_search(seeds, jobs) as results:
        yield from results


@contextmanager
def start_search(seeds: Sequence[int], jobs: int) -> Iterator[Iterator[Result]]:
    """Play so many days at a time on plain servers; a day waits for about half of its time."""
    load_program()
    with build_template() as template, closing(run_jobs(partial(play_seed, template), seeds, jobs)) as results:
        yield results


def search_lab(seeds: Sequence[int]) -> Iterator[Result]:
    """Play the days in one lab; only a day that ends wrong is followed by a new lab."""
    waiting = [*seeds]
    while waiting:
        with build_lab() as lab:
            while waiting:
                yield (result := play_seed(lab, waiting.pop(0)))
                if result.wrong:
                    break
