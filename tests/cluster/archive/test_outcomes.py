"""When the archive's checks are due, and when old backups may expire."""

from dataclasses import replace

import pytest

from tests.cluster.archive.test_keeper import BACKED_UP, DIFF, FULL
from tuchanka.node.archive.outcomes import DAY_S, WEEK_S, Outcome, can_expire, find_faulty_backup, parse_outcome
from tuchanka.node.archive.pgbackrest import Backup

FAULTY = replace(FULL, label="F2", failed=True)


@pytest.mark.parametrize(
    ("backups", "expires", "reported"),
    [
        ((), True, ""),
        ((FULL, FAULTY), False, "F2"),
        ((FULL, FAULTY, FAULTY, DIFF), False, "F2"),
        ((FAULTY, FULL), True, ""),
        ((FAULTY, FAULTY), True, "F2"),
        ((FULL, replace(DIFF, failed=True)), True, "D1"),
    ],
)
def test_the_last_good_backup_does_not_expire(backups: tuple[Backup, ...], expires: bool, reported: str):
    found = replace(BACKED_UP, backups=backups)
    assert (can_expire(found, (), 0), find_faulty_backup(found)) == (expires, reported)


def test_a_failed_or_running_check_holds_expiry_until_it_is_turned_off():
    for outcome in (Outcome(2, began=1, problem="damaged", doubts_newest=True), Outcome(1, began=2)):
        assert [can_expire(BACKED_UP, [outcome], now) for now in (DAY_S, 2 * WEEK_S)] == [False, True]
    assert can_expire(BACKED_UP, [Outcome(2, began=1, problem="an old backup is damaged")], DAY_S)


@pytest.mark.parametrize(
    ("outcome", "after_s"),
    [(Outcome(9), WEEK_S), (Outcome(9, problem="damaged"), DAY_S), (Outcome(1, began=9), DAY_S)],
)
def test_a_check_that_has_not_passed_is_repeated_sooner(outcome: Outcome, after_s: int):
    assert [outcome.is_due(WEEK_S, after_s + time) for time in (8, 9)] == [False, True]


def test_a_damaged_outcome_makes_its_check_due():
    assert parse_outcome("\0").is_due(WEEK_S, 1.8e9)
