"""A node in maintenance waits for Pacemaker's actions, except for one that Pacemaker will not run there."""

import subprocess
from importlib import resources

import pytest

from tests.patience import HANGS_S

SCRIPT = resources.files("tuchanka.stacks.pacemaker").joinpath("node_maintenance.sh").read_text()
COMMANDS = """settle_s=0 said=$2
crm_attribute() { :; }; cibadmin() { :; }; crm_resource() { echo "$said" >&2; [ -z "$said" ]; }
"""
EXPIRED, STOP = "Action 5: shop:1_clear_failcount_0 on pg2", "Action 6: shop:0_stop_0 on pg1"


@pytest.mark.parametrize(("said", "status"), [("", 0), (EXPIRED, 0), (f"{EXPIRED}\n{STOP}", 1), ("no CIB", 1)])
def test_only_an_expired_failure_is_not_waited_for(said: str, status: int):
    argv = ["sh", "-ec", COMMANDS + SCRIPT, "update", "pg2", said]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=HANGS_S, check=False)
    assert (done.returncode, done.stderr.strip()) == (status, said * status)
