"""Servers whose watchdogs are late or taken; test_deploy_upgrade.py has unmeasured watchdogs."""

import sys
from pathlib import Path

import pytest

from tests.real.test_deploy_upgrade import APPLY, FENCING, list_warnings, new_bed

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

SYSTEMD = "/etc/systemd/system.conf.d"
TAKE = f"mkdir -p {SYSTEMD}; printf '[Manager]\\nRuntimeWatchdogSec=30s\\n' > {SYSTEMD}/watchdog.conf"


def test_the_first_apply_refuses_a_watchdog_that_is_taken_and_measures_on_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WATCHDOG_FACTOR", "3")
    with new_bed("pacemaker", "first", tmp_path, stock=True) as bed:
        with bed.meanwhile("pg2", TAKE, f"rm {SYSTEMD}/watchdog.conf"):
            assert "pg2: systemd takes /dev/watchdog" in bed.refuse(*APPLY, code="obstacle")
        hold = "systemd-run --quiet --unit=holder sh -c 'exec 3> /dev/watchdog; sleep 50; printf V >&3'"
        with bed.meanwhile("pg1", hold, "pkill -P $(systemctl show --value -p MainPID holder)"):
            assert "holds /dev/watchdog" in bed.refuse(*APPLY, code="obstacle")
        assert "apply --measure-watchdogs" in list_warnings(bed)
        sys.stdout.write(bed.tuchanka(*APPLY, "--measure-watchdogs").stderr)
        factor = bed.json("watchdog")["clusters"]["prod"]["applied_factor"]
        assert factor > 2.5
        assert bed.on("pg1", FENCING) == f"{round(5000 + 5000 * factor)}ms\n"
        assert (bed.tuchanka("plan").returncode, list_warnings(bed)) == (0, "")
