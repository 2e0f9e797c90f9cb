"""A point in time that isn't exact, and log that was lost although it was old enough to be archived."""

from dataclasses import replace

import pytest

from tests.measure.analysis.forged import INJECTED, INSTANCE, NEW, change, power_loss
from tuchanka.measure.analysis.checks import CheckResult
from tuchanka.measure.analysis.trial_record import trial_records
from tuchanka.measure.analysis.verdict import judge_trial
from tuchanka.measure.events.kinds import CommitsCounted, CopiesLost, Event, LogWaits, PointRestored, TrialStarted

POINT = PointRestored(120.0, INSTANCE, NEW, 1_700_000_010.0, rows=60, missing=0, surplus=0, seconds=7.94)


def found(check: str, *events: Event) -> CheckResult:
    promised = change([*power_loss(), *events], TrialStarted, lambda one: replace(one, promises={check: "it is"}))
    (trial,) = trial_records(promised)
    (result,) = judge_trial(trial).checks
    return result


@pytest.mark.parametrize(
    ("points", "outcome", "detail"),
    [
        ([POINT], "kept", "krogan2 as of 22:13:30 UTC: 60 rows, open after 7.9 s"),
        ([replace(POINT, missing=2)], "violated", "krogan2 as of 22:13:30 UTC: 2 of 60 rows were missing"),
        (
            [POINT, replace(POINT, surplus=1)],
            "violated",
            "krogan2 as of 22:13:30 UTC: 1 rows were there that were written later",
        ),
        ([], "not checked", "no point in time was restored"),
    ],
)
def test_a_point_in_time(points: list[Event], outcome: str, detail: str):
    result = found("point in time", *points)
    assert (result.outcome, result.detail) == (outcome, detail)


def lost(ranges: list[list[int]], archived_s: float) -> CheckResult:
    """Beats are due ten times a second from 100.6 on; everything is lost at ``INJECTED``."""
    events = change(
        [*power_loss(), CopiesLost(INJECTED, INSTANCE, archived_s)],
        CommitsCounted,
        lambda one: replace(one, ranges=ranges),
    )
    events = change(events, TrialStarted, lambda one: replace(one, promises={"lost log": "it is"}))
    (trial,) = trial_records(events)
    (result,) = judge_trial(trial).checks
    return result


def test_what_was_young_may_be_lost():
    result = lost([[30, 45], [129, 200]], 60.0)
    assert result.outcome == "kept"
    assert result.detail == "29 commits of krogan2 were lost, the oldest 4 s before the last copy"


def test_what_was_old_enough_may_not():
    assert lost([[129, 200]], 0.0).outcome == "kept"  # nothing is older than a push takes
    result = lost([[129, 200]], -2.0)
    assert result.outcome == "violated"
    assert result.detail.startswith("45 commits of krogan2 were lost")


def test_nobody_counted():
    assert found("lost log").detail == "the lost commits of krogan2 were not counted"


def test_the_most_that_waited_during_a_trial_counts():
    kept = found("waiting log", LogWaits(110.0, INSTANCE, NEW, 200 << 20), LogWaits(120.0, INSTANCE, NEW, 0))
    assert (kept.outcome, kept.detail) == ("kept", f"at most 200 MiB of krogan2's WAL waited on {NEW}")
    much = found("waiting log", LogWaits(110.0, INSTANCE, NEW, 300 << 20), LogWaits(120.0, INSTANCE, NEW, 0))
    assert much.outcome == "violated"
    assert f"300 MiB of krogan2's WAL waited on {NEW}, the limit is 256 MiB" in much.detail
