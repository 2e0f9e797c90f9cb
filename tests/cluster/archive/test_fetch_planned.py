"""The restore_command of a recovery never lets a failure look like the end of the WAL."""

import os
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from tests.cluster.archive.test_target import POINT
from tuchanka.node.archive import outage
from tuchanka.node.archive.restore import render_fetcher

# It ends with the next status in its list, and says what pgBackRest would.
PGBACKREST = """#!/bin/sh
status=$(head -n 1 statuses); sed -i 1d statuses
echo "2026 P00  ERROR: [103]: unable to find a valid repository:"; echo "repo1: refused"
exit "$status"
"""


def fetch(directory: Path, name: str, *statuses: int) -> tuple[int, int, str]:
    """Return the exit status, how often the archive was asked, and the complaint."""
    (directory / "pgbackrest").write_text(PGBACKREST)
    (directory / "pgbackrest").chmod(0o755)
    (directory / "statuses").write_text("".join(f"{status}\n" for status in statuses))
    argv = ["sh", "-c", render_fetcher("shop", replace(POINT, newest_timeline=4)), "fetch", name, "file"]
    path = {"PATH": f"{directory}:{os.environ['PATH']}"}
    done = subprocess.run(argv, cwd=directory, env=path, capture_output=True, text=True, check=False)
    return done.returncode, len(statuses) - len((directory / "statuses").read_text().split()), done.stderr.strip()


def test_a_failed_fetch_is_repeated(tmp_path: Path):
    assert fetch(tmp_path, "000000020000000000000004", 103, 0) == (0, 2, "")


@pytest.mark.parametrize("name", ["000000010000000000000003", "00000002.history"])
def test_an_archive_that_stays_away_aborts_the_recovery(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(outage, "OUTAGE_S", -5)
    said = f"FATAL:  {name} can't be fetched: unable to find a valid repository: repo1: refused"
    assert fetch(tmp_path, name, 103) == (126, 1, said)


def test_a_planned_segment_that_is_gone_aborts_the_recovery(tmp_path: Path):
    assert fetch(tmp_path, "000000020000000000000004", 1)[:2] == (126, 1)


@pytest.mark.parametrize("name", ["000000010000000000000004", "000000020000000000000005", "00000005.history"])
def test_the_archive_is_not_asked_for_abandoned_or_later_wal(name: str, tmp_path: Path):
    assert fetch(tmp_path, name, 0) == (1, 0, "")


def test_every_timeline_number_in_use_is_taken_whatever_the_archive_has(tmp_path: Path):
    assert fetch(tmp_path, "00000004.history", 1) == (0, 0, "")
    assert (tmp_path / "file").exists()
