"""Labs that earlier versions have made, and still run, are taken over with their rows. Needs git and the network."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import ROOT, run
from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S, RealLab, new_lab, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

RELEASED = ("ccd52552", "83204077", "29583c3")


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


@pytest.mark.parametrize("commit", RELEASED)
def test_it_is_looked_at_loses_its_primary_and_is_restored(watched: Watched, commit: str, tmp_path: Path) -> None:
    assert watched
    program = install(commit, tmp_path)
    with new_lab() as lab:
        RealLab(lab.folder, program).up()
        wait_for(lab.is_healthy, "a healthy cluster", every=1)
        lost, successor = lab.primary, lab.standby
        lab.sql(lost, "create table kept as select generate_series(1, 1000) as n")
        wait_for(lambda: lab.sql(successor, "select to_regclass('kept')"), "the rows on the standby", every=0.2)
        plan = json.loads(lab.run("plan", "--json", status=None, seconds=UP_S).stdout)
        assert (plan["topology"], plan["not_compared"]) == ([], [])
        lab.run("power-off", lost)
        wait_for(lambda: lab.sql(successor, "select pg_is_in_recovery()") == "f", "the failover", every=0.5)
        lab.run("restore", lost, seconds=UP_S)
        lab.run("switchover", INSTANCE, seconds=UP_S)
        lab.run("up", CLUSTER, seconds=UP_S)
        assert lab.primary == lost
        assert [lab.sql(node, "select count(*) from kept") for node in NODES] == 2 * ["1000"]
    assert [difference for difference in plan["differences"] if difference["origin"] == "hand"] == []


@pytest.mark.parametrize(("commit", "options"), [("5424ffcf", ()), ("29583c3", ("--take-over",))])
def test_apply_brings_it_up_to_date(watched: Watched, commit: str, options: tuple[str, ...], tmp_path: Path) -> None:
    assert watched
    program = install(commit, tmp_path)
    with new_lab() as lab:
        RealLab(lab.folder, program).up()
        wait_for(lab.is_healthy, "a healthy cluster", every=1)
        lab.sql(lab.primary, "create table kept as select generate_series(1, 1000) as n")
        for _ in range(1 + len(options)):  # TLS waits for the files that --take-over replaces
            lab.run("apply", *options, "--yes", CLUSTER, status=1 if options else 0, seconds=UP_S)
        left = json.loads(lab.run("plan", "--json", status=None, seconds=UP_S).stdout)["differences"]
        assert [one for one in left if not (options and ".pgpass" in str(one))] == []
        lost, successor = lab.primary, lab.standby
        assert lab.sql(lost, "select bool_and(ssl) from pg_stat_replication join pg_stat_ssl using (pid)") == "t"
        lab.run("power-off", lost)
        wait_for(lambda: lab.sql(successor, "select pg_is_in_recovery()") == "f", "the failover", every=0.5)
        lab.run("restore", lost, seconds=UP_S)
        assert [lab.sql(node, "select count(*) from kept") for node in NODES] == 2 * ["1000"]
