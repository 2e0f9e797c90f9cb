"""What is decided while it is measured: outages, losses, and what is kept of it all."""

import asyncio
import json
import time
from pathlib import Path
from unittest.mock import Mock

from hypothesis import given
from hypothesis import strategies as st

from tuchanka.measure.analysis.outages import outages
from tuchanka.measure.client.target import Target
from tuchanka.measure.events.kinds import Event, Read, TrialEnded, TrialStarted, Write, WritesServed
from tuchanka.measure.ranges import joined, length, numbers_in, to_ranges, without
from tuchanka.measure.session.course import Commits, Outages, Reads, Thinner
from tuchanka.measure.session.guest import ranges
from tuchanka.measure.session.session import MeasureOptions, Session
from tuchanka.ui.cli.main import main

OUTCOMES = st.sampled_from(["acknowledged"] * 4 + ["refused", "indeterminate", "warned"])
BEATS = st.lists(st.tuples(OUTCOMES, st.floats(0.001, 1.0)), max_size=60)
NUMBERS = st.frozensets(st.integers(1, 60))


def writes(beats: list[tuple[str, float]], calm: int = 0) -> list[Write]:
    """A beat each tenth of a second, and so many good ones after them."""
    every = [*beats, *[("acknowledged", 0.002)] * (12 + calm)]
    return [
        Write(seq / 10 + took, "x", seq, due=seq / 10, sent=seq / 10, outcome=outcome)
        for seq, (outcome, took) in enumerate(every, 1)
    ]


@given(BEATS)
def test_the_outages_told_are_those_of_the_report(beats: list[tuple[str, float]]):
    every, watched, told = writes(beats), Outages(), []
    steps = [(one.due, 0, one) for one in every] + [(one.t, 1, one) for one in every]
    for _, ended, one in sorted(steps, key=lambda step: step[:2]):
        if ended:
            told += watched.end(one.seq, one)
        else:
            watched.begin(one.seq, one.due)
            assert watched.known_until(one.due) < one.due
    assert [(one.outage.first, one.outage.last) for one in told] == [
        (one.first, one.last) for one in outages(tuple(every))
    ]
    assert watched.since is None
    assert watched.settled == len(every)


@given(BEATS, st.integers(0, 400))
def test_no_write_is_missing_from_what_is_kept(beats: list[tuple[str, float]], calm: int):
    every, kept = writes(beats, calm), list[Event]()
    thinner = Thinner(kept.append)
    for one in sorted(every, key=lambda one: one.t):
        thinner.feed(one)
    thinner.flush()
    whole = [one for one in kept if isinstance(one, Write)]
    served = [(one.first, one.last) for one in kept if isinstance(one, WritesServed)]
    seqs = [one.seq for one in whole] + sorted(numbers_in(served))
    assert sorted(seqs) == [one.seq for one in every]
    assert {one for one in every if one.outcome != "acknowledged"} <= set(whole)
    assert len(kept) <= len(beats) + 12 + 220 + len(beats), "calm times are short"


@given(NUMBERS, NUMBERS, st.integers(0, 60))
def test_what_is_lost_is_what_was_acknowledged_and_is_not_there(acknowledged: set[int], there: set[int], up_to: int):
    commits = Commits()
    for seq in acknowledged:
        commits.feed(Write(0.1, "x", seq, 0.0, 0.0, "acknowledged"))
    gone = {seq for seq in acknowledged - there if seq <= up_to}
    assert commits.compare(to_ranges(there), up_to) == len(gone)
    assert numbers_in(commits.lost) == gone
    assert commits.compare(to_ranges(there), up_to) == 0, "told once"


@given(NUMBERS, NUMBERS)
def test_ranges_are_sets_of_numbers(one: set[int], other: set[int]):
    assert numbers_in(without(to_ranges(one), to_ranges(other))) == one - other
    assert joined([*to_ranges(one), *to_ranges(other)]) == to_ranges(one | other)
    assert length(to_ranges(one)) == len(one)


def test_a_read_that_was_under_way_does_not_go_back():
    reads = Reads()
    for due, t, seq in [(0.02, 0.03, 8), (0.01, 0.035, 7), (0.03, 0.04, 8), (0.05, 0.06, 6)]:
        reads.feed(Read(t, "x", "standby", due, ok=True, seq=seq, age=0.1))
    assert reads.back == 1


def test_a_trial_ends_before_a_beat_whose_outcome_nobody_knows():
    kept = list[Event]()
    session = Session(MeasureOptions(Target.of("host=pg1"), "shop", "0a1b2c3d"), kept.append, Mock())
    due = time.monotonic()
    session.outages.begin(1, due)

    async def end() -> None:
        session.trials.begin(due - 10.0, "pg1")
        session.next_trial()

    asyncio.run(end())
    (ended,) = [one for one in kept if isinstance(one, TrialEnded)]
    assert ended.t < due
    assert [one.t for one in kept if isinstance(one, TrialStarted)][-1] == ended.t


def test_ranges_as_the_server_tells_them():
    assert ranges("1-30,31-31,33-40") == [[1, 31], [33, 40]]
    assert ranges(None) == []


def test_a_measured_cluster_stands_beside_a_lab_that_had_the_same_fault(tmp_path: Path):
    lab = Path(__file__).parents[2] / "ui/cli/recorded" / "history.jsonl"
    measured = tmp_path / "measured"
    measured.mkdir()
    (measured / "history.jsonl").write_text(lab.read_text().replace('"tuchanka2"', '"shop"'))
    out = tmp_path / "compared"
    main(["--json", "report", "--compare", str(lab.parent), str(measured), "--out", str(out)])
    (difference,) = json.loads((out / "summary.json").read_text())["differences"]
    assert (difference["cluster"], difference["fault"], difference["ratio"]) == (
        "tuchanka2 and shop",
        "power-off",
        1.0,
    )
