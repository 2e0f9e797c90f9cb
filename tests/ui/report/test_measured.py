"""The report of a cluster that was measured by its connection string: outages, not trials."""

from pathlib import Path

import pytest

from tuchanka.measure.events.kinds import Clock, Event, Outcome, RunStarted, Write
from tuchanka.measure.session.trials import Trials
from tuchanka.ui.report.console import results
from tuchanka.ui.report.html import render_html
from tuchanka.ui.report.markdown import render_markdown
from tuchanka.ui.report.runs import Report, run_of
from tuchanka.ui.report.wording import NONE

AWAY: dict[int, Outcome] = {50: "indeterminate", 51: "refused", 52: "refused", 70: "refused"}


def report(*away: int, lost: int = 0) -> Report:
    """Twenty seconds in which these writes failed; so many of those before the first are gone."""
    kept: list[Event] = [Clock(0.0, 1e9), RunStarted(0.0, "shop", "", "", 2, command="tuchanka measure host=pg1")]
    trials = Trials("shop", "", [], reads=False, keep=kept.append)
    trials.begin(0.0, "pg1")
    for seq in range(1, 200):
        outcome = AWAY.get(seq, "acknowledged") if seq in away else "acknowledged"
        kept.append(Write(seq / 10 + 0.01, "shop", seq, seq / 10, seq / 10, outcome))
    gone = {*away, *range(50 - lost, 50)}
    if away:
        trials.hit(away[0] / 10, "pg1")
        trials.counted(6.0, 55, [[seq, seq] for seq in range(1, 56) if seq not in gone])
        trials.stable(12.0)
        trials.end(12.0)
        trials.begin(12.0, "pg2")
    trials.end(20.0)
    trials.last_count(20.0, 199, [[seq, seq] for seq in range(1, 200) if seq not in gone])
    return Report(Path("out"), (run_of(kept, Path("out"), ()),))


@pytest.mark.parametrize(
    ("away", "lost", "told"),
    [
        ((), 0, "No outages; no acknowledged commit lost"),
        ((50, 51, 52), 0, "1 outage of 0.31 s; no acknowledged commit lost"),
        ((50, 51, 52, 70), 3, "2 outages, 0.42 s in all, the longest 0.31 s; 3 acknowledged commits lost"),
    ],
)
def test_an_outage_is_one_and_no_trial(away: tuple[int, ...], lost: int, told: str):
    of = report(*away, lost=lost)
    page, text = render_html(of), render_markdown(of)
    assert told in page
    assert told in text
    assert not [word for word in (" watch", "indeterminate<", "trials", "Where the time went") if word in page]
    assert results(of)


def test_the_chart_comes_first_and_each_loss_stands_at_its_outage():
    of = report(50, 51, 52, 70, lost=3)
    page = render_html(of)
    assert page.index('class="fluid outage"') < page.index("Every outage")
    rows = [line.split(" | ") for line in render_markdown(of).splitlines() if NONE in line and "|" in line]
    assert [(row[3], row[5], row[6]) for row in rows] == [("0.30 s", "3", "1"), ("0.10 s", "0", "0")]
