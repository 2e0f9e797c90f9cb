"""The story of a trial: who noticed what, in order, and what to look at first where it failed."""

from dataclasses import replace
from pathlib import Path

from tests.measure.analysis.forged import INJECTED, NEW, OLD, change, power_loss
from tuchanka.measure.events.kinds import Event, FaultInjected, Journal, TrialEnded, Write
from tuchanka.stacks.pacemaker.observe.event_rules import EVENT_RULES as RULES
from tuchanka.ui.report.runs import run_of
from tuchanka.ui.report.story import Story, story


def told(events: list[Event]) -> Story:
    (trial,) = run_of(events, Path("nowhere"), RULES).trials
    return story(trial)


def test_a_failover_is_told_in_order_with_the_journals_own_words() -> None:
    found = told(power_loss())
    assert [one.at for one in found.happened] == sorted(one.at for one in found.happened)
    first, *_, last = found.happened
    assert (first.who, first.at, last.what) == (OLD, 0.0, "was healthy")
    words = {one.what: one for one in found.happened}
    promoted = words["is the new primary of krogan2"]
    assert promoted.who == NEW
    assert promoted.line.startswith("pacemaker-controld: ")
    assert any("watchdog" in line for line in found.waited)
    assert (found.problems, found.look_at) == ((), ())


def test_a_failed_trial_says_why_and_names_the_first_trouble_of_each_program() -> None:
    events = [event for event in power_loss() if not isinstance(event, TrialEnded)]
    events += [Journal(INJECTED + at, NEW, "postgres", f"FATAL: no space left on device ({at})") for at in (2.0, 3.0)]
    found = told([*events, TrialEnded(150.0, 1, problem="the service did not come back")])
    assert "the service did not come back" in found.problems
    assert [one.line for one in found.look_at if "postgres" in one.line] == [
        "postgres: FATAL: no space left on device (2.0)"
    ]


def test_clients_that_are_served_for_a_while_after_the_fault_are_not_said_to_wait_from_its_begin() -> None:
    def served(write: Write) -> Write:
        early = write.due < INJECTED + 3
        return replace(write, outcome="acknowledged", t=write.due + 0.01, error="") if early else write

    (stopped,) = [one.at for one in told(change(power_loss(), Write, served)).happened if "no longer" in one.what]
    assert 3 <= stopped <= 3.2


def test_a_trial_without_a_fault_has_no_story() -> None:
    assert told([event for event in power_loss() if not isinstance(event, FaultInjected)]).happened == ()
