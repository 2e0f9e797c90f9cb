"""A lab that the oldest version has made, and still runs, is taken over with its rows. Needs git and the network."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import ROOT, run
from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, NODES, UP_S, RealLab, new_lab, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

PREVIOUS_RELEASE, OLDEST_LAB = "c7fb8796", "29583c3"


def install(commit: str, folder: Path) -> Path:
    """Return the program as that commit had it."""
    if subprocess.run(["git", "cat-file", "-e", commit], cwd=ROOT, capture_output=True, check=False).returncode:
        pytest.skip(f"this checkout doesn't have {commit}")
    run("git", "clone", "--quiet", "--no-checkout", ROOT, "clone", cwd=folder)
    run("git", "checkout", "--quiet", commit, cwd=folder / "clone")
    # Those versions need os.memfd_create, which a portable build of Python lacks.
    run("/usr/bin/python3", "-m", "venv", "--without-pip", "venv", cwd=folder)
    run(sys.executable, "-m", "pip", "--python", "venv", "--quiet", "install", "--no-compile", "./clone", cwd=folder)
    return folder / "venv/bin/tuchanka"


def test_the_oldest_lab_is_taken_over_and_fails_over(watched: Watched, tmp_path: Path) -> None:
    assert watched
    with new_lab() as lab:
        RealLab(lab.folder, install(OLDEST_LAB, tmp_path)).up()
        wait_for(lab.is_healthy, "a healthy cluster", every=1)
        lab.sql(lab.primary, "create table kept as select generate_series(1, 1000) as n")
        plan = json.loads(lab.run("plan", "--json", status=None, seconds=UP_S).stdout)
        assert (plan["topology"], plan["not_compared"]) == ([], [])
        assert [difference for difference in plan["differences"] if difference["origin"] == "hand"] == []

        lab.run("apply", "--take-over", "--yes", CLUSTER, seconds=UP_S)
        assert json.loads(lab.run("plan", "--json", status=None, seconds=UP_S).stdout)["differences"] == []
        primary, standby = lab.primary, lab.standby
        assert lab.sql(primary, "select bool_and(ssl) from pg_stat_replication join pg_stat_ssl using (pid)") == "t"
        lab.run("power-off", primary)
        wait_for(lambda: lab.sql(standby, "select pg_is_in_recovery()") == "f", "the failover", every=0.5)
        lab.run("restore", primary, seconds=UP_S)
        assert [lab.sql(node, "select count(*) from kept") for node in NODES] == 2 * ["1000"]
