"""Runs are found, and followed to the figures that their reports will have."""

import time
from dataclasses import replace
from pathlib import Path

import pytest
from lxml import html

from tests.measure.analysis.forged import BACK, INJECTED, STABLE, power_loss, renumber, standby_fault
from tests.ui.report.test_drill import attempts, measurement, two_primaries
from tuchanka.base.sizes import size
from tuchanka.measure.analysis.verdict import judge
from tuchanka.measure.events.history import to_json
from tuchanka.measure.events.kinds import (
    CampaignPlanned,
    CommitsCounted,
    Event,
    Journal,
    TrialEnded,
    TrialStarted,
    Write,
)
from tuchanka.stacks.pacemaker.observe.event_rules import EVENT_RULES as RULES
from tuchanka.ui.serve import register
from tuchanka.ui.serve.course import Course, Moment
from tuchanka.ui.serve.page import Page
from tuchanka.ui.serve.runs import Follower
from tuchanka.ui.serve.tail import Tail

WRITE = Write(1.0, "shop", 1, 1.0, 1.0, "acknowledged")


def moment(events: list[Event], now: float) -> Moment:
    course, so_far = Course(RULES), sorted((event for event in events if event.t <= now), key=lambda event: event.t)
    for event in so_far:
        if not isinstance(event, Journal):
            course.feed(event)
    course.thin(now)
    (found,) = course.moments(now, [event for event in so_far if isinstance(event, Journal)])
    return found


def test_the_outage_grows_and_ends_as_in_the_report():
    (verdict,) = judge(power_loss(), RULES)
    assert moment(power_loss(), INJECTED - 1).outage_s is None
    assert moment(standby_fault(), STABLE).outage_s is None
    during = moment(power_loss(), INJECTED + 4)
    assert (during.step, during.lasts, during.outage_s) == ("fault", True, pytest.approx(4))
    assert [name for name, at in during.phases.items() if at] == ["detected", "quorum decided"]
    for now in (BACK + 2, BACK + 35):  # also when its beats have left the chart
        after = moment(power_loss(), now)
        assert (after.lasts, after.outage_s, after.phases) == (False, verdict.service.reaction_s, verdict.anatomy.at)


def test_a_long_outage_keeps_its_beginning_and_few_writes():
    course = Course(())
    course.feed(TrialStarted(0.0, 1, "shop", "shop", "watch", "pg1", "primary", planned=True))
    for second in range(600):
        course.beat(Write(second, "shop", second, second, second, "acknowledged" if second < 99 else "refused"))
        course.thin(second)
    assert [found.outage_s for found in course.moments(599.0)] == [500]
    assert len(course._writes["shop"]) < 40


def test_trials_done_and_to_come():
    course, trials = Course(RULES), [[number, "tuchanka2", "krogan2", "power-off", "primary"] for number in (1, 2, 3)]
    course.feed(CampaignPlanned(0.0, 0, ["tuchanka2"], ["power-off"], "primary", 3, None, "", trials))
    for event in sorted(power_loss(), key=lambda event: isinstance(event, TrialEnded)):
        course.feed(event)
    assert tuple(course.done.values()) == judge(power_loss(), RULES)
    assert [trial.number for trial in course.to_come()] == [2, 3]
    begin, end = (event.t for event in power_loss() if isinstance(event, TrialStarted | TrialEnded))
    assert course.ends() == pytest.approx(end + 2 * (end - begin), abs=5)


def test_a_campaign_is_shown_from_its_middle(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    now, trials = INJECTED + 4, [[number, "tuchanka2", "krogan2", "reset", "primary"] for number in (1, 2, 3)]
    plan = CampaignPlanned(0.0, 0, ["tuchanka2"], ["reset"], "primary", 3, None, "", trials)
    second = [event for event in renumber(power_loss()[2:], 2, 100.0) if event.t < now + 100]
    events = sorted([plan, *power_loss(), *second], key=lambda event: event.t)
    (tmp_path / "history.jsonl").write_text("".join(f"{to_json(event)}\n" for event in events))
    monkeypatch.setattr(time, "monotonic", lambda: now + 100)
    page, follower = Page(None, []), Follower(register.Entry(tmp_path, running=True))
    page.runs.followers = {"": follower}
    while follower.read() or follower.history.behind:
        pass
    shown = html.fromstring(page.render("page", view="running", message="")).text_content()
    for words in ("1 of 3 done", " left, until ", "4.0 s without a write", "8.4 s", "recovered", "reset (primary)"):
        assert words in shown


def test_half_a_line_waits_for_its_end(tmp_path: Path):
    file, line = tmp_path / "history", f"{to_json(WRITE)}\n"
    tail = Tail(file)
    assert tail.read() == []
    for text in (line + line[:9], line * 2):
        file.write_text(text)
        assert (tail.read(), tail.read()) == ([WRITE], [])


def test_a_run_is_listed_and_its_beats_take_little_room(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(register, "BEATS_BYTES", 1000)
    register.announce_report(tmp_path / "removed")
    with register.announce_run(tmp_path) as show:
        (file,) = register.own_register().glob("*.run")
        entry = register.read_entry(file)
        assert entry == register.Entry(tmp_path, running=True, beats=file.with_suffix(".beats"))
        tail = Tail(entry.beats)
        for write in (replace(WRITE, seq=seq) for seq in range(50)):
            show(write)
            assert tail.read() == [write]
        assert entry.beats.stat().st_size < 1200
    assert register.read_entry(file) == replace(entry, running=False)
    assert list(file.parent.iterdir()) == [file]


def test_a_run_goes_on_without_a_register(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
):
    (tmp_path / "file").touch()
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "file"))
    with register.announce_run(tmp_path) as show:
        show(WRITE)
    assert register.page_address(with_token=True) is None
    assert capsys.readouterr().err.count("warning") == 1


def page_of_measurement(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, events: list[Event], now: float) -> str:
    so_far = (event for event in events if event.t <= now)
    (tmp_path / "history.jsonl").write_text("".join(f"{to_json(event)}\n" for event in so_far))
    monkeypatch.setattr(time, "monotonic", lambda: now)
    page, follower = Page(None, []), Follower(register.Entry(tmp_path, running=True))
    page.runs.followers = {"": follower}
    while follower.read() or follower.history.behind:
        pass
    return page.render("page", view="running", message="")


def test_the_page_shows_two_primaries_and_the_nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    events = measurement(*two_primaries(), away=range(0))
    before, during, after = (
        html.fromstring(page_of_measurement(tmp_path, monkeypatch, events, t)) for t in (4, 8, 15)
    )
    assert "Two primaries" not in before.text_content()
    assert [cell.text_content() for cell in before.find_class("nodes")[0].iter("td")][4:] == [
        "pg2",
        "standby",
        "1",
        size(0),
    ]
    assert "Two primaries: pg1 and pg2 accept writes" in during.text_content()
    assert not during.find_class("calm")
    assert "Two primaries accepted writes until" in after.text_content()


def test_the_page_shows_the_application_and_the_loss(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    count = CommitsCounted(7.5, 1, "shop", "pg2", 74, [[1, 29], [73, 74]])
    page = html.fromstring(
        page_of_measurement(tmp_path, monkeypatch, measurement(*attempts(range(50, 200)), count), 15)
    )
    for words in ("10.0 s without the application; database back after 2.3 s", "read-only", "25006", "lost: 20"):
        assert words in page.text_content()
    assert [part.tag for part in (*page.find_class("attempt-failed"), *page.find_class("lost"))] == [
        "rect",
        "path",
        "i",
    ]
