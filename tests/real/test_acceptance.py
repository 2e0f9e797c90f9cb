"""The acceptance test passes on Debian servers under each stack, and refuses servers that are in use."""

import json
import sys
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.real.bed.driver import Bed
from tests.real.deployed_pair import ARCHIVE, run_as_postgres
from tests.real.lab import wait_for
from tests.real.runbooks import fill_in, read_commands
from tests.real.test_deploy_archive import wait_until_whole
from tests.real.test_deploy_pair import is_synchronous
from tests.real.test_deploy_upgrade import APPLY, new_bed
from tests.real.test_leave import list_leftovers
from tuchanka.trials.acceptance.clean_up import FIND_USER_DATA

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

DATA = "/var/lib/pgsql/16/data"
TOPOLOGIES = {"pacemaker": "examples/servers.toml", "patroni": "tests/real/cloud/patroni.toml"}


def deploy_afterwards(bed: Bed) -> None:
    assert list_leftovers(bed) == []
    bed.tuchanka("acceptance", "--clean-up", "--dry-run")
    bed.tuchanka(*APPLY)
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    wait_until_whole(bed)
    find = FIND_USER_DATA.format(heartbeat="heartbeat")
    assert run_as_postgres(bed, "pg1", "create table orders ()", find) == "the table orders"
    assert run_as_postgres(bed, "pg1", "drop table orders", "create database shop", find) == "the database shop"
    assert bed.json("switchover", "shop")["lost"] == 0


@pytest.mark.parametrize("stack", TOPOLOGIES)
def test_empty_servers_pass_and_used_servers_are_refused(stack: str, tmp_path: Path) -> None:
    out = tmp_path / "report"
    cleans_up = stack == "pacemaker"
    (words,) = read_commands("deploy.md", "Test the servers")
    command = [word for word in fill_in(words, report=str(out)) if cleans_up or word != "--clean-up"]
    command += ["--yes", "prod"]
    with new_bed(stack, "accept", tmp_path) as bed:
        topology = (ROOT / TOPOLOGIES[stack]).read_text() + ARCHIVE * cleans_up
        bed.file.with_name("passphrase").write_text("only the owner knows it\n")
        bed.file.write_text(f'ssh.config = "{bed.config}"\n{topology}')
        with bed.meanwhile("qw", f"mkdir -p {DATA}; echo 16 > {DATA}/PG_VERSION", f"rm -r {DATA}"):
            assert f"qw: has PostgreSQL data in {DATA};" in bed.refuse(*command, code="not-disposable")
        bed.tuchanka("acceptance", "--dry-run")

        done = bed.tuchanka(*command, check=False)
        sys.stdout.write(done.stderr + done.stdout)
        assert done.returncode == 0
        report = json.loads((out / "report.json").read_text())
        assert [step["status"] for step in report["steps"]] == ["passed"] * (6 + cleans_up)
        (reset,) = (step["instances"]["shop"] for step in report["steps"] if step["name"] == "reset")
        assert reset["write_s"] > 0
        assert reset["acknowledged"] > reset["lost"] == 0
        for node in ("pg1", "pg2"):
            facts = report["servers"][node]
            assert facts["system"].startswith("Debian")
            assert facts["watchdog"]
            assert {stack, "postgresql-17"} <= facts["packages"].keys()
        if cleans_up:
            deploy_afterwards(bed)
        assert "has a deployment" in bed.refuse("acceptance", "--clean-up", "--yes", "prod", code="not-disposable")
