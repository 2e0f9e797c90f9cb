"""What is left of a campaign, how long it takes, and a history that is opened again."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.measure.analysis.forged import started
from tests.refusals import raises_code
from tuchanka.base.errors import InputError
from tuchanka.measure.analysis.verdict import judge
from tuchanka.measure.events.kinds import Clock, Event, FaultInjected, TrialEnded, TrialStarted, Write
from tuchanka.trials.campaign.evidence import joined_versions
from tuchanka.trials.campaign.history import History, load_history
from tuchanka.trials.campaign.plan import (
    AROUND_S,
    BETWEEN_S,
    INTERRUPTED,
    CampaignOptions,
    Planned,
    check_clock,
    durations,
    left_s,
    plan_of,
    to_event,
    trial_s,
    undone,
    used_s,
)

PLAN = tuple(Planned(number, "tuchanka2", "krogan2", "power-off", "primary") for number in range(1, 5))
WISH = CampaignOptions(("tuchanka2",), ("power-off",), "primary", seed=5, rounds=4)


def begun(number: int, t: float) -> TrialStarted:
    return started(number, t=t)


def test_a_trial_is_done_when_it_ended_by_itself_also_where_it_failed():
    events: list[Event] = [
        begun(1, 1.0),
        TrialEnded(2.0, 1),
        begun(2, 3.0),
        TrialEnded(4.0, 2, "writes never came back"),
        begun(3, 5.0),
        TrialEnded(6.0, 3, INTERRUPTED, interrupted=True),
        begun(4, 7.0),
    ]
    assert [one.number for one in undone(PLAN, events)] == [3, 4]
    again: list[Event] = [begun(3, 8.0), TrialEnded(9.0, 3)]
    assert [one.number for one in undone(PLAN, events + again)] == [4]


def test_only_the_repetition_of_an_interrupted_trial_is_judged():
    interrupted: list[Event] = [begun(1, 1.0), FaultInjected(2.0, 1, "power-off", "tuchanka2a")]
    (verdict,) = judge([*interrupted, begun(1, 100.0), TrialEnded(110.0, 1)])
    assert "no fault was injected" in verdict.problems


def test_the_plan_is_found():
    event = to_event(1.0, WISH, PLAN, "tuchanka test")
    assert plan_of([Clock(0.0, 0.0), event], where="x") == (WISH, PLAN)
    with raises_code(InputError, "no-plan", "x: "):
        plan_of([Clock(0.0, 0.0)], where="x")


def test_the_time_between_two_sessions_is_not_used_up():
    assert used_s([]) == 0
    session: list[Event] = [Clock(10.0, 0.0), begun(1, 11.0), TrialEnded(40.0, 1)]
    again: list[Event] = [Clock(1000.0, 0.0), begun(2, 1001.0), TrialEnded(1020.0, 2)]
    assert used_s(session) == 30
    assert used_s(session + again) == 50


def test_a_run_of_before_the_last_boot_is_not_continued():
    check_clock([Clock(100.0, 0.0)], 99.0, where="x")
    with raises_code(InputError, "host-rebooted"):
        check_clock([Clock(10_000.0, 0.0)], 99.0, where="x")


def test_estimates_follow_what_was_measured():
    trial = PLAN[0]
    assert trial_s(trial, 9.0, {}) == AROUND_S + BETWEEN_S + 9
    elsewhere = {("tuchanka4", "power-off"): [50.0], ("tuchanka4", "unlink"): [500.0]}
    assert trial_s(trial, 9.0, elsewhere) == 50 + BETWEEN_S
    assert trial_s(trial, 9.0, elsewhere | {("tuchanka2", "power-off"): [40.0, 30.0, 35.0]}) == 35 + BETWEEN_S


def test_durations_are_those_of_trials_without_a_problem():
    events: list[Event] = [
        begun(1, 1.0),
        TrialEnded(31.0, 1),
        begun(2, 40.0),
        TrialEnded(340.0, 2, "no"),
        begun(3, 350.0),
    ]
    assert durations(events) == {("tuchanka2", "power-off"): [30.0]}


@given(st.integers(0, 9), st.integers(0, 9), st.integers(1, 4))
def test_what_is_left_is_bounded_by_the_longest_cluster_and_by_what_runs_at_once(two: int, four: int, parallel: int):
    trials = [Planned(1, "tuchanka2", "krogan2", "power-off", "primary")] * two
    trials += [Planned(1, "tuchanka4", "krogan4", "power-off", "primary")] * four
    each = trial_s(PLAN[0], 9.0, {})
    left = left_s(trials, {"power-off": 9.0}, {}, parallel=parallel)
    assert left == pytest.approx(each * max(two, four, (two + four) / parallel))


def write(seq: int) -> Write:
    return Write(float(seq), "krogan2", seq, 0.0, 0.0, "acknowledged")


def test_a_history_is_opened_again_for_more(tmp_path: Path):
    path = tmp_path / "new" / "history.jsonl"
    with History(path) as history:
        history.add(write(1))
    with path.open("a") as file:
        file.write('{"kind":"write","t":2.0,"inst')  # its writer was killed
    with History(path) as history:
        assert history.events == [write(1)]
        history.add(write(2))
    assert load_history(path) == [write(1), write(2)]
    assert history.folder == path.parent


@pytest.mark.parametrize("text", ["", "x" * 200_000, "unfinished"])
def test_a_history_of_nothing_but_an_unfinished_line(tmp_path: Path, text: str):
    path = tmp_path / "history.jsonl"
    path.write_text(text)
    with History(path) as history:
        history.add(write(1))
    assert load_history(path) == [write(1)]


def test_what_is_no_history_is_left_alone(tmp_path: Path):
    path = tmp_path / "history.jsonl"
    path.write_text("everything\n")
    with raises_code(InputError, "invalid-history"):
        History(path)
    assert path.read_text() == "everything\n"


def test_versions_say_whose_they_are_where_the_clusters_differ():
    same = {"a": {"pacemaker": "3.0.0", "sbd": "1.5"}, "b": {"pacemaker": "3.0.0"}}
    assert joined_versions(same) == {"pacemaker": "3.0.0", "sbd": "1.5 (a), none (b)"}
