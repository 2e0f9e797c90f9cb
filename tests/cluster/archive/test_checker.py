"""Which check of an archive a node runs, and what it stores and publishes."""

import asyncio
import fcntl
import json
import os
import shutil
import sys
import time
from collections.abc import Mapping
from dataclasses import asdict, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from tests import clock
from tests.cluster.archive.recoveries import ARCHIVE, DIFF, FOUND, FULL, INFO, POINT, REFUSED
from tests.postgres.recording import RecordingNode
from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import File
from tuchanka.node.archive import checker
from tuchanka.node.archive.outcomes import WEEK_S, Check, Outcome, parse_outcome
from tuchanka.node.archive.paths import KeptInstance
from tuchanka.node.archive.pgbackrest import Unavailable
from tuchanka.node.archive.schedule import DAY_S

KEPT = KeptInstance("shop", 17, 5432, full_s=DAY_S, differential_s=DAY_S)
NOW = FULL.ended + WEEK_S
PRIMARY = {"pg_is_in_recovery": "f", "system_identifier": FOUND.identifier, " verify$": "status: ok", **ARCHIVE}
STANDBY = {"pg_is_in_recovery": "t", "df -B1": f"@@@@{1 << 40}"}
NEVER, PASSED = Outcome(FULL.ended), Outcome(NOW, began=NOW, passed=NOW)
BEGUN, RECENT = replace(NEVER, began=NOW), Outcome(NOW - 9)
DAMAGE = "backup: {}, status: invalid\n  missing: 1, other: 0\n"


@pytest.fixture(autouse=True)
def kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> KeptInstance:
    monkeypatch.setattr(time, "time", lambda: NOW)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=100, free=50))
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/standby.signal").touch()
    return replace(KEPT, data_directory=str(tmp_path / "shop"))


def has_stored(outcome: Outcome) -> dict[str, str]:
    return {"repo-ls checks": '{"verify":{}}', "repo-get": json.dumps(asdict(outcome))}


def run(node: Any, kept: KeptInstance, check: Check, interval_s: int = WEEK_S, *, at_once: bool = False) -> Any:
    """Return the outcomes that were stored in the archive, and those that were published on the node."""
    clock.run(checker.run_due_checks(node, kept, {check: interval_s}, at_once=at_once))
    stored = node.find_all(f"repo-put checks/shop/{check} (.*)")
    return [*map(parse_outcome, stored)], [parse_outcome(file.content) for file in node.files.values()]


@pytest.mark.parametrize(
    ("replies", "interval_s", "stored", "published"),
    [
        ({}, WEEK_S, [BEGUN, PASSED], [PASSED]),
        (has_stored(RECENT), WEEK_S, [], [RECENT]),
        ({}, 2 * WEEK_S, [NEVER], [NEVER]),
        (STANDBY | has_stored(NEVER), WEEK_S, [], [NEVER]),
        (STANDBY | has_stored(Outcome(1)), WEEK_S, [], [Outcome(1, problem="it is more than a week overdue")]),
        ({"pg_is_in_recovery": "", "system_identifier": ""}, WEEK_S, [], [NEVER]),
        ({"system_identifier": "1"}, WEEK_S, [], []),
        ({" info$": "[]"}, WEEK_S, [], []),
        (
            {"repo-put": REFUSED},
            WEEK_S,
            [BEGUN],
            [replace(BEGUN, problem="the archive is unavailable: unable to open")],
        ),
    ],
)
def test_the_primary_verifies_its_own_archive_when_that_is_due(
    kept: KeptInstance, replies: Mapping[str, Any], interval_s: int, stored: list[Outcome], published: list[Outcome]
):
    node = RecordingNode(replies, PRIMARY)
    assert (run(node, kept, "verify", interval_s), node.find_all('rm -r?f [^"]')) == ((stored, published), [])


def test_a_check_can_be_forced_and_turned_off(kept: KeptInstance, capsys: pytest.CaptureFixture[str]):
    assert run(RecordingNode(has_stored(RECENT), PRIMARY), kept, "verify", at_once=True)[1] == [PASSED]
    assert "shop: verify: passed" in capsys.readouterr().out
    node = RecordingNode(PRIMARY)
    assert (run(node, kept, "verify", 0), node.find_all("rm -f .*/(.*)")) == (([], []), ["shop.archive-verify"])


@pytest.mark.parametrize(
    ("reports", "later_info", "has_passed", "doubts_newest"),
    [
        ([DAMAGE.format(FULL.label), "status: ok"], INFO, False, True),
        ([DAMAGE.format(DIFF.label) + f"\n  backup: {FULL.label}, status: valid,"], INFO, False, False),
        ([DAMAGE.format(DIFF.label), "status: ok"], INFO.replace(DIFF.label, "newer"), True, False),
    ],
    ids=["newest full", "another", "changed meanwhile"],
)
def test_damage_counts_unless_the_backups_have_changed_meanwhile(
    kept: KeptInstance, reports: list[Any], later_info: str, has_passed: bool, doubts_newest: bool
):
    node = RecordingNode({" verify$": reports, " info$": [INFO, INFO, later_info]}, PRIMARY)
    _, (outcome,) = run(node, kept, "verify")
    assert (not outcome.problem, outcome.passed == NOW, outcome.doubts_newest) == (
        has_passed,
        has_passed,
        doubts_newest,
    )


@pytest.mark.parametrize(("replies", "restores"), [({}, 1), ({"df -B1": "@@@@1"}, 0)])
def test_a_standby_with_free_space_restores_after_deleting_what_a_killed_run_has_left(
    kept: KeptInstance, monkeypatch: pytest.MonkeyPatch, replies: Mapping[str, Any], restores: int
):
    monkeypatch.setattr(checker, "resolve_target", AsyncMock(return_value=POINT))
    monkeypatch.setattr(checker, "make_aside", make := AsyncMock())
    Path(f"{kept.data_directory}.check").mkdir()
    node = RecordingNode(replies, STANDBY, PRIMARY)
    _, (outcome,) = run(node, kept, "restore", 2 * WEEK_S)
    assert (make.await_count, outcome.passed == NOW, outcome.doubts_newest) == (restores, restores, False)
    assert len(node.find_all("systemctl stop postgres-shop-check")) == 1 + restores


def test_a_promotion_ends_the_test_restore_before_its_files_are_deleted(
    kept: KeptInstance, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
):
    node: Any = RecordingNode(STANDBY, PRIMARY)

    async def restore(*_: object, **__: object) -> None:
        await asyncio.sleep(3 * checker.WATCH_S)
        Path(kept.data_directory, "standby.signal").unlink()
        try:
            await asyncio.sleep(DAY_S)
        except asyncio.CancelledError:
            await asyncio.sleep(60)
            node.note("cancelled")
            raise

    monkeypatch.setattr(checker, "resolve_target", restore)
    assert clock.run(checker.run_check(node, kept, "restore", FOUND, RECENT)) == RECENT
    assert node.find_all("note: cancelled|systemctl stop") == ["note: cancelled", "systemctl stop"]
    assert "no longer a standby" in capsys.readouterr().out


def test_the_node_writes_its_files_itself(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1)
    asyncio.run(checker.CheckHost("a").put({str(tmp_path / "file"): File("text")}))
    assert (tmp_path / "file").read_text() == "text"


@pytest.mark.parametrize(
    ("options", "failure", "is_locked", "status"),
    [
        ([], None, False, 0),
        ([], None, True, 0),
        (["--now"], None, True, 1),
        ([], Unavailable("away"), False, 0),
        (["--now"], Unavailable("away"), False, 1),
        ([], DeploymentError("broken"), False, 1),
    ],
)
def test_one_run_checks_at_a_time_and_only_a_forced_run_fails_for_an_obstacle(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: list[str], failure: Any, is_locked: bool, status: int
):
    with (tmp_path / "lock").open("w") as own, (tmp_path / "lock").open("w") as other:
        fcntl.flock(other, fcntl.LOCK_EX if is_locked else fcntl.LOCK_UN)
        monkeypatch.setattr(checker, "os", SimpleNamespace(open=lambda *_: own, O_WRONLY=0, O_CREAT=0))
        monkeypatch.setattr(checker, "read_entry", lambda *_: KEPT)
        monkeypatch.setattr(checker, "run_due_checks", checks := AsyncMock(side_effect=failure))
        monkeypatch.setattr(sys, "argv", ["archive-check", "shop", *options])
        assert (checker.main(), checks.await_count) == (status, not is_locked)
