"""When the archive's checks are due, and when old backups may expire."""

import asyncio
import shutil
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from tests.cluster.archive.test_keeper import BACKED_UP, DIFF, FULL, KEPT
from tuchanka.node.archive import checker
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


@pytest.mark.parametrize(("free", "why"), [(14, "nearly full"), (50, "no longer a standby")])
def test_a_test_restore_gives_way_to_the_cluster(
    free: int, why: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    discard = AsyncMock()
    for name, value in {"check_aside": AsyncMock(), "store_outcome": AsyncMock(), "discard_aside": discard}.items():
        monkeypatch.setattr(checker, name, value)
    monkeypatch.setattr(checker, "_recover_latest", lambda *_: asyncio.sleep(60))
    monkeypatch.setattr(checker, "WATCH_S", 0)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=100, free=free))
    kept = replace(KEPT, data_directory=str(tmp_path))
    outcome = asyncio.run(checker.run_check(checker.CheckHost("a"), kept, "restore", BACKED_UP, Outcome(0)))
    assert why in outcome.problem
    assert (outcome.doubts_newest, discard.await_count) == (False, 1)
