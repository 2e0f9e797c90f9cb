"""When the condition of the archive keeper's unit lets the keeper rest."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.conftest import ROOT

PGBACKREST = """#!/bin/sh
case "$*" in *info) cat info ;; *"repo-ls archive/k/17-2") ls histories ;; *) exit 1 ;; esac
"""
REST = 'now=$(date +%s); echo "$now $((now + 900))" > run/k.archive-rest'


def is_due(folder: Path, before: str = ":") -> bool:
    script = f'{before}; exec sh "$0" k data run settings missing'
    command = ["sh", "-ec", script, ROOT / "src/tuchanka/node/archive/is_due.sh"]
    environment = {"PATH": f"{folder}:{os.environ['PATH']}"}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == ("", "")
    return {0: True, 1: False}[done.returncode]


@pytest.fixture
def rested(tmp_path: Path) -> Path:
    (tmp_path / "pgbackrest").write_text(PGBACKREST)
    (tmp_path / "pgbackrest").chmod(0o755)
    (tmp_path / "info").write_text('[{"archive":[{"id":"16-1"},{"id":"17-2"}],"db":[{"id":2}]}]')
    files = "data/postmaster.pid data/pg_wal/archive_status settings"
    assert is_due(tmp_path, f"mkdir -p run histories data/pg_wal/archive_status; touch -d yesterday {files}")
    assert not is_due(tmp_path, REST)
    return tmp_path


@pytest.mark.parametrize(
    "change",
    [
        "touch data/postmaster.pid",
        "touch data/pg_wal/archive_status/1.done",
        "touch data/tuchanka.archive-permit",
        "touch settings",
        "touch run/k.archive-verify",
        "touch histories/00000009.history",
        "echo backup >> info",
        "echo 1 2 > run/k.archive-rest",
        "echo 9000000000 9000000900 > run/k.archive-rest",
        ": > run/k.archive-rest",
    ],
)
def test_a_change_ends_the_rest_until_a_run_has_succeeded(rested: Path, change: str):
    assert [is_due(rested, change), is_due(rested), is_due(rested, REST)] == [True, True, False]


@pytest.mark.parametrize("failure", ["rm info", "rmdir histories", "touch run/k.push-failed"])
def test_there_is_no_rest_while_the_archive_fails(rested: Path, failure: str):
    assert [is_due(rested, failure), is_due(rested, REST)] == [True, True]


@pytest.mark.parametrize("change", ["rm data/postmaster.pid", "touch data/standby.signal"])
def test_only_a_primary_runs_the_keeper(rested: Path, change: str):
    assert not is_due(rested, f"rm run/*; {change}")


@pytest.mark.parametrize(("change", "stays"), [(":", True), ("touch data/standby.signal", False)])
def test_a_failure_is_forgotten_when_its_server_is_no_longer_the_primary(rested: Path, change: str, *, stays: bool):
    is_due(rested, f"echo timed out > run/k.archive-failed; {change}")
    assert (rested / "run/k.archive-failed").exists() == stays
