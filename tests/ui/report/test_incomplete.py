"""A report says only what was observed: of a history that is cut, and of a run that stopped early."""

import json
import random
import re
from dataclasses import replace
from pathlib import Path

import pytest
from lxml import etree, html

from tests.measure.analysis.forged import INJECTED, change, power_loss, renumber
from tests.ui.report.test_drill import attempts, measurement, two_primaries
from tuchanka.measure.analysis.objectives import Objectives
from tuchanka.measure.events.history import FILE
from tuchanka.measure.events.kinds import (
    CampaignPlanned,
    CommitsCounted,
    Event,
    Read,
    RunCompleted,
    RunStarted,
    TrialEnded,
    TrialStarted,
    Write,
)
from tuchanka.stacks.pacemaker.observe.event_rules import EVENT_RULES as RULES
from tuchanka.trials.campaign.history import load_history
from tuchanka.ui.report.compare import differences
from tuchanka.ui.report.details import details
from tuchanka.ui.report.drill import drill_records, notes
from tuchanka.ui.report.html import headline, render_html
from tuchanka.ui.report.runs import Report, run_of
from tuchanka.ui.report.write import write_reports

HERE = Path("/nothing/here")
RECORDED = Path(__file__).parents[1] / "cli" / "recorded" / FILE
CLAIMS = re.compile(
    r"never (came )?back|never resumed|no more writes|did not (end|become|always)|never healthy|never done|never was"
    r"|never worked|kept taking|no write outage(?!\w)|no acknowledged commit lost|each recovered|PASS|\+Inf\b(?! if)"
)
"""What only the whole of a trial can show."""


def make_report(*histories: list[Event], compare: bool = False) -> Report:
    names = ("first", "second") if histories[1:] else ("",)
    runs = (run_of(events, HERE, RULES, name=name) for name, events in zip(names, histories, strict=True))
    return Report(HERE, tuple(runs), compare)


def make_plan(trials: int, duration_s: float | None = None) -> CampaignPlanned:
    rows = [[number, "tuchanka2", "krogan2", "power-off", "primary"] for number in range(1, trials + 1)]
    rounds = None if duration_s else trials
    return CampaignPlanned(0.0, 1, ["tuchanka2"], ["power-off"], "primary", rounds, duration_s, "tuchanka test", rows)


def mark_completion(events: list[Event]) -> list[Event]:
    """Return a history as this version records it."""
    marked = change(events, RunStarted, lambda started: replace(started, records_completion=True))
    return [*marked, RunCompleted(max(event.t for event in events))]


def make_campaign() -> list[Event]:
    return [make_plan(2), *power_loss(), *renumber(power_loss()[2:], 2, 100.0)]


def make_drill() -> list[Event]:
    events = measurement(*attempts(range(50, 80)), objectives=Objectives(10, max_lost=0))
    return sorted(events, key=lambda event: event.t)


HISTORIES = {
    "a lab's run": lambda: mark_completion(load_history(RECORDED)),
    "a campaign without the mark": make_campaign,
    "a drill": lambda: mark_completion(make_drill()),
}


def choose_cuts(events: list[Event], seed: str) -> set[int]:
    """Return numbers of lines to keep: some at random, and those just before and after each trial's steps."""
    steps = [index for index, event in enumerate(events) if hasattr(event, "trial")]
    cuts = {*steps, *(index + 1 for index in steps), len(events) - 1}
    cuts.update(random.Random(seed).sample(range(len(events)), 12))
    return {cut for cut in cuts if steps[0] < cut < len(events)}


@pytest.mark.parametrize("name", HISTORIES)
def test_a_cut_history_never_passes_and_claims_nothing_that_it_lacks(name: str, tmp_path: Path):
    events = HISTORIES[name]()
    whole = make_report(events)
    assert (whole.result, whole.incomplete) == ("passed", "")
    for cut in sorted(choose_cuts(events, name)):
        report = write_reports(tmp_path, events[:cut], RULES)
        assert report.result == "incomplete", cut
        for file in ("report.html", "summary.md", "summary.json", "junit.xml"):
            assert "he run is incomplete (" in (tmp_path / file).read_text(), (cut, file)
        assert 'tuchanka_run_incomplete{run=""} 1.0' in (tmp_path / "metrics.txt").read_text(), cut
        junit = etree.parse(tmp_path / "junit.xml").getroot()
        errors = 1 + sum(not verdict.recovered for verdict in report.verdicts)
        assert (junit.get("failures"), junit.get("errors")) == ("0", str(errors)), cut
        assert all(row.met != "met" for record in drill_records(report) for row in record.objectives), cut
        for verdict, truth in zip(report.verdicts, whole.verdicts, strict=False):
            if not verdict.is_complete:
                assert {check.outcome for check in verdict.checks} == {"not checked"}, cut
                assert verdict.write_outage_s in {None, truth.write_outage_s}, cut
        if not any(verdict.is_complete for verdict in report.verdicts):
            page = html.parse(tmp_path / "report.html").getroot().find("body").text_content()
            texts = [(tmp_path / file).read_text() for file in ("summary.md", "summary.json", "junit.xml")]
            samples = re.sub(r"(?m)^#.*", "", (tmp_path / "metrics.txt").read_text())
            explanation = "one whose writes never came back"
            assert not CLAIMS.findall("".join([page.replace(explanation, ""), samples, *texts])), cut


def test_a_campaign_that_stopped_early_counts_its_trials(tmp_path: Path):
    write_reports(tmp_path, [make_plan(3), *power_loss()], RULES)
    summary = json.loads((tmp_path / "summary.json").read_text())
    assert (summary["result"], summary["incomplete"]) == ("incomplete", "the run is incomplete (1 of 3 trials)")
    assert summary["trials"][0]["result"] == "recovered"


@pytest.mark.parametrize(("duration_s", "result"), [(30.0, "passed"), (52.0, "passed"), (120.0, "incomplete")])
def test_a_campaign_without_the_mark_is_complete_if_its_time_was_over(duration_s: float, result: str):
    assert make_report([make_plan(8, duration_s), *power_loss()]).result == result


def test_the_pause_before_a_resumption_is_not_a_part_of_the_duration():
    resumed = [make_plan(40, 600.0), *power_loss(), *renumber(power_loss(), 2, 1000.0)]
    assert make_report(resumed).result == "incomplete"


def test_proven_harm_fails_an_incomplete_trial():
    events = change(measurement(*two_primaries(), lost=5), TrialEnded, lambda _: None)
    report = make_report(events)
    assert (report.result, report.verdicts[0].commits.lost) == ("failed", 5)
    assert {check.name for check in report.verdicts[0].checks if check.is_problem} == {"one primary", "commits"}
    assert report.incomplete


def test_writes_never_came_back_only_if_the_trial_has_ended():
    events = change(power_loss(), CommitsCounted, lambda _: None)
    events = change(events, Write, lambda write: replace(write, outcome="refused") if write.due > INJECTED else write)
    assert "writes never came back" in make_report(events).verdicts[0].problems
    assert make_report(events[:-1]).verdicts[0].problems == ("the end was not recorded",)


def test_a_missed_objective_is_a_recovery_that_does_not_pass():
    events = change(power_loss(), TrialStarted, lambda started: replace(started, promises={"writes": "resume"}))
    report = make_report([Objectives(2).to_event(99.0), *events])
    assert (report.result, report.verdicts[0].recovered) == ("objective missed", False)
    assert "recovered but missed an objective" in render_html(report)


def test_commits_that_were_not_counted_make_a_trial_inconclusive():
    assert make_report(change(power_loss(), CommitsCounted, lambda _: None)).result == "inconclusive"


def test_a_trial_without_reads_passes_without_their_check():
    report = make_report(change(power_loss(), Read, lambda _: None))
    assert [check.outcome for check in report.verdicts[0].checks if check.name == "reads"] == ["not checked"]
    assert report.result == "passed"
    assert {figure.name: figure.value for figure in details(report.verdicts[0])}[
        "Reads failed / stale"
    ] == "\N{EN DASH}"


def test_an_objective_for_an_outage_without_an_end_is_neither_met_nor_missed():
    events = [event for event in power_loss() if event.t < INJECTED + 1]
    report = make_report([Objectives(60, max_lost=0).to_event(0.0), *events])
    assert report.result == "incomplete"
    assert {row.met for record in drill_records(report) for row in record.objectives}.isdisjoint({"met", "missed"})


def test_a_comparison_begins_with_the_lost_commits():
    report = make_report(measurement(), measurement(lost=10, objectives=Objectives(max_lost=10)), compare=True)
    loss = "10 acknowledged commits lost"
    assert headline(report).startswith(f"{loss} in second; ")
    assert [(row.meaning.partition(";")[0], row.tone) for row in differences(report)] == [
        (f"{loss} in second", "bad")
    ]
    page = html.fromstring(render_html(report))
    assert loss in page.find_class("distributions")[0].text_content()
    titles = [heading.text_content() for heading in page.iter("h2")]
    assert len(set(titles)) == len(titles)


def test_a_note_names_the_runs_that_it_is_true_of():
    simulated = [Objectives().to_event(99.0, note="Simulated."), *power_loss()]
    assert notes(make_report(simulated, power_loss(), compare=True)) == ["first: Simulated."]
    assert notes(make_report(simulated, simulated, compare=True)) == ["Simulated."]
