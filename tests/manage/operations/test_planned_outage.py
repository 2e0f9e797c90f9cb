"""The gap of a planned operation, from forged heartbeats."""

import math

import pytest

from tuchanka.api.deployment import _convert_gap
from tuchanka.manage.operations.outage import Gap, measure_gap
from tuchanka.manage.operations.update import rank_gap
from tuchanka.measure.events.kinds import CommitsCounted, Event, Outcome, Read, Write
from tuchanka.trials.acceptance.record import judge_gaps
from tuchanka.ui.cli.operations import words

SINCE = 100.0


def write(seq: int, outcome: Outcome = "acknowledged", *, took: float = 0.01) -> Write:
    due = 99.0 + seq / 10
    return Write(t=due + took, instance="i", seq=seq, due=due, sent=due, outcome=outcome)


def read(number: int, *, ok: bool = True, age: float = 0.1, vip: str = "s1") -> Read:
    due = 99.0 + number / 10
    return Read(t=due + 0.01, instance="i", vip=vip, due=due, ok=ok, seq=number, age=age)


def gap(events: list[Event], *ranges: list[int]) -> Gap:
    return measure_gap(events, SINCE, SINCE + 2, CommitsCounted(200, 0, "i", "n", 100, list(ranges)))


def test_nothing_was_away():
    assert gap([write(seq) for seq in range(1, 31)], [1, 30]) == Gap(0.0, 0.0, 30, 0, 0)


def test_from_the_first_write_that_failed_to_the_first_answer():
    away = [write(seq, "refused", took=1.0) for seq in range(15, 25)]
    seen = gap([*map(write, range(1, 15)), *away, *map(write, range(25, 31))], [1, 14], [25, 30])
    assert seen == Gap(1.01, 0.0, 20, 0, 0)


def test_what_was_before_does_not_count():
    seen = gap([write(1, "indeterminate"), write(2, "refused"), *map(write, range(3, 31))], [1, 30])
    assert (seen.write_s, seen.indeterminate) == (0.0, 0)


def test_what_did_not_come_back_has_no_length():
    assert gap([*map(write, range(1, 15)), write(15, "refused")], [1, 14]).write_s is None
    assert gap([read(15), read(16, ok=False)]).read_s is None


def test_lost_and_unanswered_commits():
    seen = gap([write(1), write(2), write(13, "indeterminate"), write(14)], [1, 1], [14, 14])
    assert (seen.acknowledged, seen.lost, seen.indeterminate) == (3, 1, 1)


def test_the_reads_that_were_away_the_longest():
    ours = [read(15), read(16, ok=False), read(17, age=1.5), read(18), read(19)]
    other = [read(number, vip="s2", ok=number != 17) for number in range(15, 20)]
    assert gap([*ours, *other]).read_s == 0.21


def test_an_acknowledgement_with_a_warning_is_neither_lost_nor_acknowledged():
    seen = gap([*map(write, range(1, 15)), write(15, "warned"), *map(write, range(16, 31))], [1, 14], [16, 30])
    assert (seen.acknowledged, seen.lost, seen.indeterminate, seen.warned) == (29, 0, 0, 1)


@pytest.mark.parametrize("beats", [[*range(1, 10)], [*range(1, 12), *range(28, 40)], [*range(1, 32), 50]])
def test_a_stalled_heartbeat_leaves_the_outage_unknown(beats: list[int]) -> None:
    seen = gap([*map(write, beats), *map(read, beats)], [1, 50])
    assert seen == Gap(None, None, len(beats), 0, 0, unobserved=("writes", "reads"))
    assert words(seen).count("unknown") == 2
    assert math.isnan(_convert_gap(seen).write_s or 0)
    assert not [*judge_gaps({"i": seen})]
    assert rank_gap(Gap(0, 0, 9, 0, 0)) < rank_gap(seen) < rank_gap(Gap(0.1, 0, 9, 0, 0))


def test_an_observed_outage_counts_despite_a_stall() -> None:
    assert gap([write(10), write(11, "refused"), write(30)], [1, 30]) == Gap(1.91, 0.0, 2, 0, 0)
