"""Servers whose watchdogs are late, unmeasured or taken: what the released version made of them, and this one."""

import sys
import time
from pathlib import Path
from typing import Any

import pytest

from tests.patience import until
from tests.real.bed.driver import BED, Bed
from tests.real.test_deploy_upgrade import APPLY, kill_apply, new_bed, primary, released

__all__ = ["released"]

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

NODES = ("pg1", "pg2")
FENCING = "crm_attribute --quiet --query --name stonith-watchdog-timeout"
IN_RECOVERY = "runuser -u postgres -- psql -XAtc 'select pg_is_in_recovery()'"
BOOT = "cat /proc/sys/kernel/random/boot_id"
SYSTEMD = "/etc/systemd/system.conf.d"
TAKE = f"mkdir -p {SYSTEMD}; printf '[Manager]\\nRuntimeWatchdogSec=30s\\n' > {SYSTEMD}/watchdog.conf"


def deploy_release(bed: Bed, released: Path) -> None:
    """Deploy with the release, and flush its files, which a reset would otherwise lose."""
    bed.run(released, "--topology", bed.file, *APPLY)
    for node in NODES:
        bed.on(node, "sync --file-system / /var/lib/postgresql")


def warnings(bed: Bed) -> str:
    return "\n".join(f"{warning['what']}; {warning['hint']}" for warning in bed.json("plan")["warnings"])


def standby(bed: Bed) -> str:
    (node,) = {*NODES} - {primary(bed)}
    return node


def measure(bed: Bed, node: str) -> Any:
    shown = bed.json("watchdog", "--measure", node, "--yes")
    (measured,) = (watchdog for watchdog in shown["nodes"] if watchdog["node"] == node)
    sys.stdout.write(f"{measured}\n")
    return measured


def outlives_its_lease(bed: Bed) -> bool:
    """Freeze the primary's Patroni, and say whether the standby is promoted before the old primary is reset."""
    old, new = primary(bed), standby(bed)
    boot, overlaps = bed.on(old, BOOT), list[float]()

    def was_reset() -> bool:
        is_promoted = bed.on(new, f"{IN_RECOVERY}; true") == "f\n"
        seen = bed.run(*BED, "console", old, "sh", "-c", f"cd /; {BOOT}; {IN_RECOVERY}", check=False).stdout
        if is_promoted and seen == f"{boot}f\n":
            overlaps.append(time.monotonic())
        return bool(seen) and not seen.startswith(boot)

    bed.on(old, "pkill -STOP -x patroni")
    until(was_reset, "the reset")
    sys.stdout.write(f"two primaries for {overlaps[-1] - overlaps[0] if overlaps else 0:.1f} s\n")
    return bool(overlaps)


def test_a_late_watchdog_leaves_two_primaries_until_apply(
    released: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("WATCHDOG_FACTOR", "2")
    with new_bed("patroni", "late", tmp_path) as bed:
        deploy_release(bed, released)
        assert outlives_its_lease(bed)
        until(lambda: not bed.run(released, "--topology", bed.file, "up", check=False).returncode, "the repair")
        assert "two primaries are possible; apply lengthens them" in warnings(bed)
        boots = [bed.on(node, BOOT) for node in NODES]
        kill_apply(bed, "✓ share")
        bed.tuchanka(*APPLY)
        assert [bed.on(node, BOOT) for node in NODES] == boots
        bed.tuchanka("plan")
        assert not outlives_its_lease(bed)
        until(lambda: not bed.tuchanka("up", check=False).returncode, "the repair")
        assert measure(bed, standby(bed))["factor"] > 1.5


def test_unmeasured_watchdogs_count_double_until_each_is_measured(released: Path, tmp_path: Path) -> None:
    with new_bed("pacemaker", "unmeasured", tmp_path) as bed:
        deploy_release(bed, released)
        assert bed.on("pg1", FENCING) == "10000ms\n"
        warned = warnings(bed)
        assert "a failover then takes 23 s instead of 18 s" in warned
        assert "watchdog --measure" in warned
        kill_apply(bed, "✓ share")
        bed.tuchanka(*APPLY)
        assert bed.on("pg1", FENCING) == "15000ms\n"
        bed.refuse("watchdog", "--measure", primary(bed), "--yes", code="holds-primary")
        assert "--yes" in bed.tuchanka("watchdog", "--measure", standby(bed), check=False).stderr
        first = measure(bed, standby(bed))
        bed.tuchanka("plan")
        bed.tuchanka("switchover", "shop")
        factor = max(first["factor"], measure(bed, standby(bed))["factor"])
        assert factor < 2
        assert "apply shortens them" in warnings(bed)
        bed.tuchanka(*APPLY)
        assert bed.on("pg1", FENCING) == f"{round(5000 + 5000 * factor)}ms\n"
        assert (bed.tuchanka("plan").returncode, warnings(bed)) == (0, "")
        assert bed.json("timing")["timing"]["reset_factor"] == factor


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
        assert "apply --measure-watchdogs" in warnings(bed)
        sys.stdout.write(bed.tuchanka(*APPLY, "--measure-watchdogs").stderr)
        factor = bed.json("watchdog")["clusters"]["prod"]["applied_factor"]
        assert factor > 2.5
        assert bed.on("pg1", FENCING) == f"{round(5000 + 5000 * factor)}ms\n"
        assert (bed.tuchanka("plan").returncode, warnings(bed)) == (0, "")
