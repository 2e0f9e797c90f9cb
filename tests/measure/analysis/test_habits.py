"""The verdict on the invariants of the load's habits and on pg_amcheck, and how the reports show it."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.measure.analysis.forged import END, INSTANCE, NEW, OLD, change
from tests.measure.analysis.forged_load import acknowledged, under_load
from tuchanka.base.runner import Completed
from tuchanka.measure.analysis.verdict import judge
from tuchanka.measure.events.habits import AmcheckRun, HabitsChosen, InvariantChecked
from tuchanka.measure.events.history import from_json, to_json
from tuchanka.measure.events.kinds import Event, TrialStarted
from tuchanka.trials.campaign.habits import read_amcheck
from tuchanka.ui.report.write import write_reports

CHOSEN = HabitsChosen(END - 2, 1, INSTANCE, {"batch": "rows"}, {"backup": "the instance has no archive"})
CHECKED = InvariantChecked(END - 1, 1, "batch", [OLD, NEW], rounds=3)
AMCHECKS = [AmcheckRun(END - 1, 1, node) for node in (OLD, NEW)]


def forge(*events: Event, promised: tuple[str, ...] = ()) -> list[Event]:
    promises = dict.fromkeys(("invariants", "amcheck", *promised), "promised")
    history = change(under_load(acknowledged), TrialStarted, lambda started: replace(started, promises=promises))
    return [from_json(to_json(event)) for event in (*history, *events)]


def find_outcome(history: list[Event], name: str) -> str:
    (verdict,) = judge(history)
    return next(check.outcome for check in verdict.checks if check.name == name)


@pytest.mark.parametrize(
    ("events", "outcome"),
    [
        ([CHOSEN, CHECKED], "kept"),
        ([], "not checked"),
        ([CHOSEN], "not checked"),
        ([CHOSEN, replace(CHECKED, nodes=[])], "not checked"),
        ([CHOSEN, replace(CHECKED, problems=["pg2 is off"])], "not checked"),
        ([CHOSEN, replace(CHECKED, violations=["a row is missing"], problems=["pg2 is off"])], "violated"),
    ],
)
def test_an_invariant_is_kept_only_if_it_was_checked(events: list[Event], outcome: str):
    history = forge(*events, *AMCHECKS)
    assert find_outcome(history, "invariants") == outcome
    assert judge(history)[0].recovered == (outcome == "kept")


def test_a_lost_round_is_a_violation_only_where_commits_are_promised():
    lost = replace(CHECKED, lost=1)
    assert find_outcome(forge(CHOSEN, lost), "invariants") == "kept"
    assert find_outcome(forge(CHOSEN, lost, promised=("commits",)), "invariants") == "violated"


@pytest.mark.parametrize(
    ("runs", "outcome"),
    [
        (AMCHECKS, "kept"),
        (AMCHECKS[:1], "not checked"),
        ([AMCHECKS[0], replace(AMCHECKS[1], problem="no connection")], "not checked"),
        ([replace(AMCHECKS[1], corruptions=["btree index"])], "violated"),
    ],
)
def test_amcheck_has_to_pass_on_every_copy(runs: list[Event], outcome: str):
    assert find_outcome(forge(*runs), "amcheck") == outcome


@pytest.mark.parametrize(
    ("done", "corruptions", "has_problem"),
    [
        (Completed(0, "", ""), 0, False),
        (Completed(0, "", 'pg_amcheck: warning: skipping database "load": amcheck is not installed'), 0, True),
        (Completed(1, "", "pg_amcheck: error: connection to server failed"), 0, True),
        (
            Completed(2, 'btree index "a":\n    ERROR:  canceling statement due to conflict with recovery\n', ""),
            0,
            True,
        ),
        (
            Completed(2, 'heap table "a", block 1:\n    xmin\nbtree index "b":\n    ERROR:  item order\n', ""),
            2,
            False,
        ),
    ],
)
def test_an_interrupted_amcheck_is_neither_a_pass_nor_corruption(
    done: Completed, corruptions: int, has_problem: bool
):
    found, problem = read_amcheck(done)
    assert (len(found), bool(problem)) == (corruptions, has_problem)


def test_the_reports_name_each_outcome_and_what_was_left_out(tmp_path: Path):
    history = forge(CHOSEN, replace(CHECKED, violations=["a row is missing"]), *AMCHECKS)
    write_reports(tmp_path, history, ())
    for name in ("summary.md", "report.html"):
        text = (tmp_path / name).read_text()
        assert "violated in trial 1" in text
        assert "left out: the instance has no archive" in text
        assert "habit batch: a row is missing" in text
    assert '"outcome": "left out"' in (tmp_path / "summary.json").read_text()
