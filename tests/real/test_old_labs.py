"""Labs that earlier versions have made, and still run, are taken over with their rows. Needs git and the network."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conftest import ROOT, run
from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S, RealLab, new_lab, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]


def install(commit: str, folder: Path) -> Path:
    """Return the program as that commit had it."""
    if commit == "5424ffcf" and (program := os.environ.get("RELEASED_PROGRAM")):
        return Path(program)
    if subprocess.run(["git", "cat-file", "-e", commit], cwd=ROOT, capture_output=True, check=False).returncode:
        pytest.skip(f"this checkout doesn't have {commit}")
    run("git", "clone", "--quiet", "--no-checkout", ROOT, "clone", cwd=folder)
    run("git", "checkout", "--quiet", commit, cwd=folder / "clone")
    run(sys.executable, "-m", "venv", "--without-pip", "venv", cwd=folder)
    run(sys.executable, "-m", "pip", "--python", "venv", "--quiet", "install", "--no-compile", "./clone", cwd=folder)
    return folder / "venv/bin/tuchanka"


@pytest.fixture
def old_lab(watched: Watched, commit: str, tmp_path: Path) -> Iterator[RealLab]:
    assert watched
    program = install(commit, tmp_path)
    with new_lab() as lab:
        RealLab(lab.folder, program).up()
        wait_for(lab.is_healthy, "a healthy cluster", every=1)
        lab.sql(lab.primary, "create table kept as select generate_series(1, 1000) as n")
        yield lab


def lose_primary(lab: RealLab) -> str:
    """Cut the primary's power, restore that node, and return its name."""
    lost, successor = lab.primary, lab.standby
    wait_for(lambda: lab.sql(successor, "select to_regclass('kept')"), "the rows on the standby", every=0.2)
    lab.run("power-off", lost)
    wait_for(lambda: lab.sql(successor, "select pg_is_in_recovery()") == "f", "the failover", every=0.5)
    lab.run("restore", lost, seconds=UP_S)
    return lost


def assert_rows_are_kept(lab: RealLab) -> None:
    assert [lab.sql(node, "select count(*) from kept") for node in NODES] == 2 * ["1000"]


def operate_with_old_files(lab: RealLab) -> None:
    plan = json.loads(lab.run("plan", "--json", status=None, seconds=UP_S).stdout)
    assert (plan["topology"], plan["not_compared"]) == ([], [])
    assert [difference for difference in plan["differences"] if difference["origin"] == "hand"] == []
    lost = lose_primary(lab)
    lab.run("switchover", INSTANCE, seconds=UP_S)
    lab.up()
    assert lab.primary == lost
    assert_rows_are_kept(lab)


def update_and_fail_over(lab: RealLab, *options: str) -> None:
    lab.run("apply", *options, "--yes", CLUSTER, seconds=UP_S)
    assert json.loads(lab.run("plan", "--json", status=None, seconds=UP_S).stdout)["differences"] == []
    assert lab.sql(lab.primary, "select bool_and(ssl) from pg_stat_replication join pg_stat_ssl using (pid)") == "t"
    lose_primary(lab)
    assert_rows_are_kept(lab)


@pytest.mark.parametrize("commit", ["ccd52552", "83204077"])
def test_it_is_looked_at_loses_its_primary_and_is_restored(old_lab: RealLab) -> None:
    operate_with_old_files(old_lab)


@pytest.mark.parametrize("commit", ["5424ffcf"])
def test_apply_brings_it_up_to_date(old_lab: RealLab) -> None:
    update_and_fail_over(old_lab)


@pytest.mark.parametrize("commit", ["29583c3"])
def test_the_oldest_lab_is_operated_and_then_taken_over(old_lab: RealLab) -> None:
    operate_with_old_files(old_lab)
    update_and_fail_over(old_lab, "--take-over")
