"""When the archive's checks are due, and when old backups may expire."""

import asyncio
import shutil
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from tests.cluster.archive.test_keeper import BACKED_UP, DIFF, FULL, KEPT
from tuchanka.base.errors import DeploymentError
from tuchanka.node.archive import checker
from tuchanka.node.archive.expiry import Expiry, can_expire, plan_expiry
from tuchanka.node.archive.lineage import Lineage
from tuchanka.node.archive.outcomes import WEEK_S, Outcome, find_faulty_backup, parse_outcome
from tuchanka.node.archive.pgbackrest import Backup
from tuchanka.node.archive.schedule import DAY_S

FAULTY = replace(FULL, label="F2", failed=True)
LATER = replace(FULL, label="F3", ended=FULL.ended + DAY_S)
NOTHING_EXPIRED, WAY = Expiry(FULL, ()), Lineage(1)


def test_the_newest_full_backup_that_is_older_than_keep_stays():
    found = replace(BACKED_UP, backups=(FULL, DIFF, LATER))
    plans = [plan_expiry(found, WEEK_S, FULL.ended + WEEK_S + late_s) for late_s in (0, 1, DAY_S + 1, 99 * DAY_S)]
    assert plans == [None, NOTHING_EXPIRED, Expiry(LATER, (FULL, DIFF)), Expiry(LATER, (FULL, DIFF))]
    upgraded = replace(BACKED_UP, former=(replace(BACKED_UP, backups=(FULL,)),), backups=(LATER,))
    assert plan_expiry(upgraded, WEEK_S, 99 * DAY_S) == Expiry(LATER, (FULL,))


def test_the_last_backup_that_leads_to_the_present_timeline_does_not_expire():
    early, abandoned = replace(FULL, stop="0/2000100"), replace(LATER, stop="0/2000300")
    found, expiry = replace(BACKED_UP, backups=(early, abandoned)), Expiry(abandoned, (early,))
    assert [can_expire(found, expiry, way, (), 0) for way in (WAY, Lineage(2, {1: "0/2000200"}))] == [True, False]


def test_a_check_that_cannot_store_its_end_does_not_keep_the_archive_full():
    assert can_expire(replace(BACKED_UP, backups=(FULL, LATER)), NOTHING_EXPIRED, WAY, [Outcome(1, began=2)], DAY_S)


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
    assert (can_expire(found, NOTHING_EXPIRED, WAY, (), 0), find_faulty_backup(found)) == (expires, reported)


def test_a_failed_or_running_check_holds_expiry_until_it_is_turned_off():
    for outcome in (Outcome(2, began=1, problem="damaged", doubts_newest=True), Outcome(1, began=2)):
        verdicts = [can_expire(BACKED_UP, NOTHING_EXPIRED, WAY, [outcome], now) for now in (DAY_S, 2 * WEEK_S)]
        assert verdicts == [False, True]
    assert can_expire(
        BACKED_UP, NOTHING_EXPIRED, WAY, [Outcome(2, began=1, problem="an old backup is damaged")], DAY_S
    )


@pytest.mark.parametrize(
    ("outcome", "after_s"),
    [(Outcome(9), WEEK_S), (Outcome(9, problem="damaged"), DAY_S), (Outcome(1, began=9), DAY_S)],
)
def test_a_check_that_has_not_passed_is_repeated_sooner(outcome: Outcome, after_s: int):
    assert [outcome.is_due(WEEK_S, after_s + time) for time in (8, 9)] == [False, True]


def test_a_damaged_outcome_makes_its_check_due():
    assert parse_outcome("\0").is_due(WEEK_S, 1.8e9)


def run_test_restore(
    folder: Path, monkeypatch: pytest.MonkeyPatch, restore: object, last: Outcome, free: int = 50
) -> Outcome:
    """Return the outcome, after checking that it was stored last, and that the temporary server was deleted."""
    discard, store = AsyncMock(), AsyncMock()
    doubles = {
        "check_aside": AsyncMock(),
        "store_outcome": store,
        "discard_aside": discard,
        "_recover_latest": restore,
    }
    for name, value in doubles.items():
        monkeypatch.setattr(checker, name, value)
    monkeypatch.setattr(checker, "WATCH_S", 0.01)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=100, free=free))
    kept = replace(KEPT, data_directory=str(folder))
    outcome = asyncio.run(checker.run_check(checker.CheckHost("a"), kept, "restore", BACKED_UP, last))
    assert (store.await_args_list[-1].args[-1], discard.await_count) == (outcome, 1)
    return outcome


def test_a_test_restore_gives_way_to_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    outcome = run_test_restore(tmp_path, monkeypatch, lambda *_: asyncio.sleep(60), Outcome(0), free=14)
    assert ("nearly full" in outcome.problem, outcome.doubts_newest) == (True, False)


@pytest.mark.parametrize("restore", [lambda *_: asyncio.sleep(60), AsyncMock(side_effect=DeploymentError("ended"))])
def test_a_promotion_leaves_the_last_outcome_of_a_test_restore(
    restore: object, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    last = Outcome(9, began=1, passed=9, seconds=8)
    assert run_test_restore(tmp_path, monkeypatch, restore, last) == last


def test_a_test_restore_that_fails_on_a_standby_doubts_the_backup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    (tmp_path / "standby.signal").touch()
    outcome = run_test_restore(tmp_path, monkeypatch, AsyncMock(side_effect=DeploymentError("damaged")), Outcome(0))
    assert (outcome.problem, outcome.doubts_newest) == ("damaged", True)
