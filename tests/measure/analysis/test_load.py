"""The load beside the heartbeat: its commits are held to the same promise, and its parts add up."""

from dataclasses import replace

import pytest

from tests.measure.analysis.forged import INJECTED, INSTANCE, STABLE, change, power_loss
from tests.measure.analysis.forged_load import RATE, acknowledged, load, under_load
from tests.measure.analysis.judged import one
from tuchanka.measure.analysis.commits import Served
from tuchanka.measure.events.kinds import TrialStarted

PROMISED = {"commits": "no acknowledged commit is lost"}


def test_throughput_and_waits_before_during_and_after_the_fault() -> None:
    verdict = one(under_load(acknowledged))
    assert verdict.recovered
    found = verdict.load
    assert found is not None
    assert (found.lost, found.indeterminate, found.acknowledged) == (
        0,
        0,
        sum(b - a + 1 for a, b in acknowledged([*load()])),
    )
    assert found.before == Served(RATE, 0.02)
    assert found.after == Served(RATE, 0.02)
    assert found.during is not None
    assert found.during.p99_s == 8.0
    assert found.during.per_second == pytest.approx(RATE * (STABLE - INJECTED - 8) / (STABLE - INJECTED), rel=0.1)


def test_a_lost_commit_of_the_load_breaks_the_promise() -> None:
    events = under_load(lambda served: acknowledged(served)[:-1])
    assert one(events).load is not None
    assert one(events).load.lost == 100
    # Of this fault nothing was promised; where something is, the load's commits count.
    assert one(events).recovered
    promised = change(events, TrialStarted, lambda event: replace(event, promises=PROMISED))
    assert one(promised).problem == f"100 acknowledged commits of the load on {INSTANCE} were lost"


def test_a_load_that_nobody_counted_is_no_pass() -> None:
    verdict = one(under_load(None))
    assert verdict.load is not None
    assert verdict.load.lost is None
    assert f"the commits of the load on {INSTANCE} were never counted" in verdict.problem


def test_without_a_load_there_is_no_word_of_it() -> None:
    assert one(power_loss()).load is None
