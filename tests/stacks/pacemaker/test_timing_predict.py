from dataclasses import replace
from typing import get_args

import pytest
from benchmarks.results import read
from hypothesis import given
from hypothesis import strategies as st

from tuchanka.stacks.pacemaker.timing.predict import (
    ASKED_S,
    REQUEST_S,
    SLEEPS_S,
    predict,
    predict_all,
    predict_power_off,
)
from tuchanka.stacks.pacemaker.timing.predict import PHASES as OF_REACTION
from tuchanka.stacks.pacemaker.timing.timeouts import FAST, PROFILES, STEADY, STEADY_WITH_WITNESS, Timing
from tuchanka.topology.failover import ALL, STOCK, Helpers
from tuchanka.topology.prediction import Reaction
from tuchanka.trials.faults.catalogue import CATALOGUE, REACTIONS

PHASES = ["detected", "quorum decided", "fenced", "promoted", "VIP up", "first write"]


@pytest.mark.parametrize("timing", PROFILES.values(), ids=str)
def test_the_phases_have_their_names_and_add_up(timing: Timing):
    prediction = predict_power_off(timing)
    assert prediction.reaction == "failover"
    assert [phase.name for phase in prediction.phases] == PHASES
    assert all(phase.seconds > 0 and phase.rule for phase in prediction.phases)
    assert prediction.seconds == pytest.approx(sum(phase.seconds for phase in prediction.phases))


# Medians of benchmarks/results.jsonl that the prediction was not calibrated with: other faults of two and of four
# nodes under "fast". What was: the power losses of "fast", and the faults after which the node is silent at once,
# which have the same prediction. The power losses of "steady" were left out, as a check.
CALIBRATED = {"power-off", "reset", "unlink", "isolate-site"}
# Of planned operations nothing is predicted.
LEFT_OUT = [
    (one.row, float(one.figures["write outage"].removesuffix(" s").replace("none", "0")))
    for one in read()
    if one.table in {"two nodes", "four nodes"} and one.row in set(REACTIONS) - CALIBRATED
]
# How far a median may be from its prediction, in seconds. Where a monitor finds the fault, that is up to half of the
# monitor's interval before or after the mean, and what the measured trials add.
HALF_S = FAST.monitor_primary_s / 2
TOLERANCE_S: dict[Reaction, float] = {
    "failover": 1,  # mostly timeouts
    "self-fence": 1,
    "supervisor hung": 0,  # no client notices it
    "crash": 0.5,  # the kernel tells the watch; no interval is waited for
    "hang": 0.8,
    "move": HALF_S + 0.5,  # over 2.6 s; calibrated on a busy host
    "failed stop": HALF_S + 1.7,  # no trial took as long as predicted
}


@pytest.mark.parametrize(("fault", "median"), LEFT_OUT)
def test_a_prediction_is_near_a_median_that_it_was_not_calibrated_with(fault: str, median: float):
    prediction = predict(FAST, REACTIONS[fault])
    assert prediction is not None
    assert abs(prediction.seconds - median) <= TOLERANCE_S[prediction.reaction]


def test_no_tolerance_is_as_long_as_the_reaction():
    assert {REACTIONS[fault] for fault, _ in LEFT_OUT} == set(TOLERANCE_S)
    for reaction, tolerance in TOLERANCE_S.items():
        prediction = predict(FAST, reaction)
        assert prediction is not None
        assert tolerance < prediction.seconds or tolerance == prediction.seconds == 0, reaction


def test_the_power_losses_of_steady_were_left_out_of_the_calibration():
    (median,) = (one.figures["write outage"] for one in read() if one.table == "steady")
    measured_with = replace(STEADY, qdevice_timeout_ms=8000, **STEADY_WITH_WITNESS)
    assert predict_power_off(measured_with).seconds == pytest.approx(float(median.removesuffix(" s")), abs=1)


LONGER = ("token_ms", "consensus_ms", "stonith_watchdog_timeout_ms", "watchdog_s", "monitor_primary_s")
TIMINGS = st.sampled_from(list(PROFILES.values()))


@given(TIMINGS, st.sampled_from(LONGER), st.integers(1, 5000), st.sampled_from([ALL, STOCK]))
def test_a_longer_timeout_never_predicts_a_shorter_reaction(timing: Timing, key: str, more: int, helpers: Helpers):
    here = replace(timing, helpers=helpers)
    longer = predict_all(replace(here, **{key: getattr(here, key) + more}), REACTIONS)
    for fault, prediction in predict_all(here, REACTIONS).items():
        if (fault, key) == ("kill-pacemakerd", "watchdog_s"):
            continue  # a longer watchdog gives sbd the time to believe in a new pacemakerd
        assert longer[fault].seconds >= prediction.seconds - 1e-9, fault


@given(TIMINGS)
def test_the_helpers_never_predict_a_longer_reaction(timing: Timing):
    off, on = (predict_all(replace(timing, helpers=helpers), REACTIONS) for helpers in (STOCK, ALL))
    for fault, prediction in off.items():
        assert on[fault].seconds <= prediction.seconds + 1e-9, fault


@pytest.mark.parametrize("timing", PROFILES.values(), ids=str)
def test_without_helpers_the_stock_stack_takes_its_own_time(timing: Timing):
    timing = replace(timing, quorum_device=False)  # its heartbeat depends on the helpers, too
    stock, ours = predict_all(replace(timing, helpers=STOCK), REACTIONS), predict_all(timing, REACTIONS)
    assert stock["power-off"].seconds - ours["power-off"].seconds == pytest.approx(SLEEPS_S - REQUEST_S + ASKED_S)
    waits = timing.monitor_timeout_s + timing.demote_timeout_s + timing.stop_timeout_s
    assert stock["freeze-postgres"].seconds > waits + timing.watchdog_s
    assert stock["freeze-pacemakerd"].seconds > ours["freeze-pacemakerd"].seconds == 0
    # PAF's own monitor doesn't look whether the primary can write.
    assert not {"data-disk-full", "data-disk-hung", "pgdata-read-only"} & set(stock)


def test_a_slow_quorum_device_delays_the_decision():
    slow = predict_power_off(replace(FAST, qdevice_timeout_ms=10000, stock_qdevice=True))
    # One heartbeat of 8 s from the fault on, on average, whatever corosync already knows.
    assert slow.phases[0].seconds + slow.phases[1].seconds == pytest.approx(8)


@pytest.mark.parametrize("timing", PROFILES.values(), ids=str)
@pytest.mark.parametrize("reaction", OF_REACTION)
def test_every_prediction_has_phases_of_some_length_or_none(reaction: Reaction, timing: Timing):
    prediction = predict(timing, reaction)
    assert prediction is not None
    assert prediction.reaction == reaction
    assert all(phase.seconds > 0 and phase.rule for phase in prediction.phases)


def test_the_stack_answers_every_reaction_and_a_fault_predicts_each():
    assert set(OF_REACTION) == set(get_args(Reaction)) == {one.predicts for one in CATALOGUE.values()} - {None}


def test_what_must_hold_under_the_fast_profile():
    longest = {"kill-postgres": 3, "freeze-postgres": 15, "freeze-sbd": 12, "freeze-corosync": 12, "fork-bomb": 25}
    for fault, limit in longest.items():
        prediction = predict(FAST, REACTIONS[fault])
        assert prediction is not None
        assert prediction.seconds <= limit
