"""The application, the objectives and the worst finding, in the verdict and in each form of the report."""

from collections.abc import Container, Iterable
from dataclasses import replace
from pathlib import Path

import pytest
from lxml import html
from rich.console import Console

from tests.measure.analysis.forged import INJECTED, INSTANCE, power_loss
from tests.measure.analysis.mutations import promising
from tuchanka.measure.analysis.objectives import Objectives
from tuchanka.measure.events.drill import (
    ApplicationLogged,
    ApplicationTimedOut,
    Attempt,
    ConnectionsObserved,
    DrillStarted,
    KeysCompared,
)
from tuchanka.measure.events.history import from_json, to_json
from tuchanka.measure.events.kinds import Clock, Event, Read, RoleProbe, RunStarted, Write, WritesServed
from tuchanka.measure.ranges import to_ranges
from tuchanka.measure.session.course import Commits
from tuchanka.measure.session.trials import Trials
from tuchanka.ui.report.console import drill_results
from tuchanka.ui.report.html import headline, render_html
from tuchanka.ui.report.markdown import render_markdown
from tuchanka.ui.report.measured import measured
from tuchanka.ui.report.runs import Report, run_of
from tuchanka.ui.report.summary import summary
from tuchanka.ui.report.try_result import TrialResult, format_table, format_verdict, list_details

READ_ONLY = "cannot execute INSERT in a read-only transaction"
OUTAGE = range(50, 73)
NO_OBJECTIVES = Objectives()


def attempts(failing: Container[int], instance: str = "shop", tenths: Iterable[int] = range(1, 200)) -> list[Attempt]:
    return [
        Attempt(tenth / 10, instance, tenth / 10, "failed", READ_ONLY)
        if tenth in failing
        else Attempt(tenth / 10, instance, tenth / 10, "ok")
        for tenth in tenths
    ]


def measurement(
    *more: Event, away: range = OUTAGE, lost: int = 0, objectives: Objectives = NO_OBJECTIVES, problem: str = ""
) -> list[Event]:
    """Twenty seconds of ten writes a second, of which those ``away`` fail and so many before the 50th are lost."""
    application = "client" if any(isinstance(event, Attempt) for event in more) else ""
    drill = replace(objectives.to_event(0.0, application), user="dba", host="desk")
    kept: list[Event] = [Clock(0.0, 1e9), RunStarted(0.0, "shop", "", "", 2, command="tuchanka measure x"), drill]
    nodes = sorted({event.node for event in more if isinstance(event, RoleProbe)})
    trials = Trials("shop", "", nodes, reads=False, keep=kept.append, may_lose=objectives.limits_loss)
    trials.begin(0.0, "pg1")
    trials.hit(5.0, "pg1")
    for seq in range(1, 200):
        t = seq / 10
        kept.append(Write(t, "shop", seq, t, t, "refused" if seq in away else "acknowledged"))
    kept += more
    trials.stable(12.0)
    trials.end(20.0, problem)
    there = {*range(1, 200)} - {*away, *range(50 - lost, 50)}
    trials.last_count(20.0, 199, [list(pair) for pair in to_ranges(there)])
    return kept


def two_primaries() -> list[RoleProbe]:
    return [
        RoleProbe(
            tenth / 10,
            "shop",
            node,
            tenth / 10,
            "primary" if primary else "standby",
            9,
            timeline=1 + (node == "pg2" and primary),
        )
        for tenth in range(1, 200)
        for node, primary in (("pg1", tenth <= 110), ("pg2", tenth >= 50))
    ]


def report(events: Iterable[Event]) -> Report:
    return Report(Path("out"), (run_of(events, Path("out"), ()),))


def text_of(made: Report) -> str:
    return " ".join(html.fromstring(render_html(made)).text_content().split())


@pytest.mark.parametrize(
    ("events", "passes", "told"),
    [
        (measurement(*attempts(range(50, 200))), False, "Database back after 2.3 s; application never; no ack"),
        (measurement(*attempts(range(50, 80))), True, "Database back after 2.3 s; application after 3.0 s;"),
        (measurement(*attempts(range(50, 150)), ApplicationTimedOut(14.0, 1)), False, "application never"),
        (measurement(*attempts(range(50, 60)), away=range(0)), True, "No outages; application back after 1.0 s"),
        (measurement(*attempts(range(200))), False, "application never worked"),
        (measurement(*attempts(range(50, 90)), objectives=Objectives(3)), False, "RTO missed; database back"),
        (measurement(objectives=Objectives(3)), True, "1 outage of 2.3 s"),
        (measurement(objectives=Objectives(2)), False, "RTO missed; 1 outage"),
        (measurement(lost=20), False, "20 acknowledged commits lost"),
        (measurement(lost=20, objectives=Objectives(max_lost=20)), True, "20 acknowledged commits lost"),
        (measurement(lost=20, objectives=Objectives(max_lost=19)), False, "RPO missed"),
        (measurement(lost=20, objectives=Objectives(max_lost_s=2)), True, "1 outage"),
        (measurement(lost=20, objectives=Objectives(max_lost_s=1.9)), False, "RPO missed"),
        (measurement(*two_primaries(), away=range(0)), False, "Two primaries for 6.0 s; no outages"),
        (measurement(away=range(0), problem="nothing happened; check it"), False, "Nothing happened; no outages"),
    ],
)
def test_the_headline_names_the_worst_finding(events: list[Event], passes: bool, told: str):
    made = report(events)
    assert made.verdicts[0].recovered is passes
    assert told in render_markdown(made).splitlines()[0]
    assert told in text_of(made)


def test_the_report_is_the_record_of_the_drill():
    made = report(measurement(*attempts(range(50, 200)), lost=20, objectives=Objectives(10, max_lost_s=5)))
    for text in (text_of(made), render_markdown(made)):
        for words in (
            "RTO",
            "RPO",
            "20 commits, 2.0 s",
            "dba on desk",
            "2001-09-09 01:46:40 UTC",
            READ_ONLY,
            "25006",
        ):
            assert words in text
    (trial,) = summary(made)["trials"]
    assert (trial["lost_s"], trial["outage_s"], trial["application"]["errors"]) == (2.0, None, [READ_ONLY])
    assert summary(made)["drills"][0]["max_outage_s"] == 10
    console = Console(width=200, record=True)
    for line in drill_results(made):
        console.print(line)
    lines = console.export_text().splitlines()
    assert "database back after 2.3 s; application never" in lines
    assert (lines[0][-1], lines[1][-1]) == ("=", "x")
    assert max(map(len, lines)) < 80


def test_the_errors_are_those_of_the_longest_outage():
    hiccup = Attempt(15.05, "shop", 15.05, "silent", "no attempt has ended")
    (trial,) = summary(report(measurement(*attempts(range(50, 80)), hiccup)))["trials"]
    assert trial["application"]["errors"] == [READ_ONLY]


def test_lost_commits_have_their_own_colour():
    whole = [event for event in measurement(lost=40) if not (isinstance(event, Write) and event.seq <= 20)]
    page = html.fromstring(render_html(report([*whole, WritesServed(2.0, "shop", 1, 20, 0.1, 0.002)])))
    (chart,) = page.find_class("outage")
    assert "test writes 10\N{EN DASH}49" in chart.find_class("lost")[0].text_content()
    assert "lost" in page.find_class("legend")[0].text_content()


def test_each_outage_has_the_loss_that_the_terminal_printed():
    """A failover, and then a return to the old primary, which lacks everything that was written in between."""
    kept: list[Event] = [RunStarted(0.0, "shop", "", "", 2), Objectives(max_lost=60).to_event(0.0)]
    trials, terminal, printed = Trials("shop", "", [], reads=False, keep=kept.append, may_lose=True), Commits(), []
    counts = {35: [[1, 29], [33, 35]], 110: [[1, 29], [108, 110]]}
    trials.begin(0.0, "pg1")
    for seq in range(1, 150):
        t, failed = seq / 10, 30 <= seq < 33 or 106 <= seq < 108
        write = Write(t, "shop", seq, t, t, "refused" if failed else "acknowledged")
        kept.append(write)
        terminal.feed(write)
        if failed:
            trials.hit(t, "pg1")
        if seq in counts:
            trials.counted(t, seq, counts[seq])
            printed.append(str(terminal.compare(counts[seq], seq)))
        if seq == 70:
            trials.end(t + 0.05)
            trials.begin(t + 0.05, "pg2")
    trials.end(15.0)
    trials.last_count(15.1, 149, [[1, 29], [108, 149]])
    made = report(kept)
    assert [away.cells[5] for away in measured(made).aways] == printed == ["0", "73"]
    assert [verdict.recovered for verdict in made.verdicts] == [True, False], "the RPO applies to the whole loss"


def test_a_measurement_without_writes_has_outages_too():
    events = [
        Read(event.t, "shop", "primary", event.due, event.outcome == "acknowledged")
        if isinstance(event, Write)
        else event
        for event in measurement(objectives=Objectives(2))
    ]
    assert measured(report(events)).headline == "RTO missed; 1 outage of 2.3 s"


def test_a_trial_in_a_lab_has_the_application_too():
    begin = round(INJECTED * 10)
    seen = attempts(range(begin + 1, 2000), INSTANCE, range(begin - 30, begin + 400))
    made = report([*promising(power_loss()), DrillStarted(0.0, "dba", "desk", "probe", max_outage_s=10), *seen])
    assert headline(made).startswith("RTO missed; krogan2 took no writes for 8.4 s")
    assert headline(made).endswith("application never back")
    assert "25006" in text_of(made)


SEEN = ConnectionsObserved(19.0, 1, statements=5)
LOST_KEY = KeysCompared(19.0, 1, 9, lost=1, lost_examples=["7"])


def try_result(*events: Event, objectives: Objectives = NO_OBJECTIVES) -> TrialResult:
    stored = [from_json(to_json(event)) for event in events]
    return TrialResult("crash", report(measurement(*stored, objectives=objectives)).trials[0])


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ([SEEN], "PASS: database back after 2.3 s; application after 2.3 s; application's data not checked"),
        ([replace(SEEN, statements=0)], "FAIL: not tested"),
        ([replace(SEEN, waiting=["TABLE t"])], "FAIL: a connection still waits for the dead primary, in: TABLE t"),
        ([replace(SEEN, missing=["LISTEN jobs"])], "FAIL: the application did not restore LISTEN jobs"),
        ([replace(SEEN, failed_over=False)], "FAIL: an attempt failed while the standby lagged"),
        ([SEEN, KeysCompared(19.0, 1, 9)], "all 9 acknowledged keys stored once"),
        ([SEEN, KeysCompared(19.0, 1, 0)], "FAIL: the application printed no line 'ok KEY'"),
        ([SEEN, KeysCompared(19.0, 1, 9, duplicated=2)], "FAIL: 2 keys stored more than once"),
        ([SEEN, LOST_KEY], "FAIL: 1 of 9 acknowledged keys lost, such as 7"),
    ],
)
def test_try_judges_the_connections_and_the_keys(events: list[Event], verdict: str):
    result = try_result(*attempts(OUTAGE), *events)
    assert verdict in format_verdict(result)
    assert max(map(len, format_table([result], 80))) <= 80


def test_a_fatal_strike_is_named_with_the_last_error_and_not_with_an_earlier_hint():
    errors = ["the connection is closed", "the pool is empty", "no attempt has ended"]
    failures = [Attempt(6.0 + number, "shop", 5.0, "failed", error) for number, error in enumerate(errors)]
    result = try_result(*attempts((), tenths=range(1, 50)), *failures, replace(SEEN, fatal_strike="at COMMIT"))
    error, hint = list_details(result)
    assert format_verdict(result).endswith("after a connection broke at COMMIT")
    assert error == "last error: the pool is empty"
    assert "release the connection" in hint


@pytest.mark.parametrize("most", [0, 1])
def test_the_rpo_limits_the_lost_keys(most: int):
    assert try_result(SEEN, LOST_KEY, objectives=Objectives(max_lost=most)).has_passed == bool(most)


@pytest.mark.parametrize(
    ("seen", "advice"),
    [
        (SEEN, "shorten that delay"),
        (replace(SEEN, was_silent=True), "the next host"),
        (replace(SEEN, was_silent=True, waiting=["TABLE t"]), "tcp_user_timeout"),
    ],
)
def test_the_advice_on_a_pause_fits_the_connections(seen: ConnectionsObserved, advice: str):
    pause = Attempt(7.0, "shop", 5.0, "silent", "no attempt has ended")
    _, hint = list_details(try_result(*attempts((), tenths=range(1, 50)), pause, seen))
    assert advice in hint


def test_the_page_has_the_log_and_claims_nothing_about_unseen_data():
    text = text_of(report(measurement(*attempts(OUTAGE), SEEN, ApplicationLogged(19.0, 1, ["<b>starting"]))))
    assert "<b>starting" in text
    assert "data not checked" in text
    assert "greatest loss of the heartbeat" in text
    assert "no acknowledged commit lost" not in text


def test_a_report_of_several_runs_names_the_fault_of_each_problem():
    made = report(measurement(problem="it broke"))
    assert measured(replace(made, runs=made.runs * 2)).problems == ("outage: it broke",)
