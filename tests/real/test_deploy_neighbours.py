"""Deployed servers beside other programs that want their ports, and through reboots."""

import pytest

from tests.real.bed.driver import Bed, roles
from tests.real.client import make_database
from tests.real.lab import wait_for
from tests.real.test_deploy_upgrade import APPLY, as_lab, new_bed, writing

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
START_CONF = "echo %s > /etc/postgresql/17/main/start.conf"


def reboot_by_hand(bed: Bed, node: str) -> None:
    before = bed.on(node, BOOT_ID)
    bed.on(node, "systemctl reboot")
    asked = ("ssh", "-F", bed.config, node, f"systemctl is-system-running --wait > /dev/null; {BOOT_ID}")
    wait_for(lambda: bed.run(*asked, check=False).stdout not in {"", before}, "the boot", every=1)


@pytest.mark.parametrize("stack", ["pacemaker"])
def test_neighbours_are_named_and_nodes_are_rebooted(stack: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    with new_bed(stack, "beside", tmp_path_factory.mktemp("bed")) as bed:
        bed.on("pg2", "pg_createcluster --port=5432 17 main")
        assert "17/main would take the port 5432 at the next boot" in bed.refuse(*APPLY, code="obstacle")
        bed.on("pg2", START_CONF % "manual")
        bed.tuchanka(*APPLY)
        make_database(as_lab(bed), "pg1", "select")
        with writing(bed):
            bed.on("pg2", START_CONF % "auto")
            assert "17/main" in bed.json("plan")["warnings"][0]["what"]
            assert "17/main" in bed.tuchanka("ready", check=False).stdout
            bed.tuchanka("standby", "pg2")
            reboot_by_hand(bed, "pg2")
            assert "another PostgreSQL server" in bed.tuchanka("unstandby", "pg2", check=False).stderr
            bed.on("pg2", f"{START_CONF % 'manual'}; pg_ctlcluster 17 main stop")
            bed.tuchanka("unstandby", "pg2")
            assert roles(bed) == {"pg1": "primary", "pg2": "standby"}

            for machine in ("pg1", "qw"):
                before = bed.on(machine, BOOT_ID)
                bed.tuchanka("reboot", machine)
                assert bed.on(machine, BOOT_ID) != before
            bed.on("pg1", "touch /run/reboot-required")
            said = bed.tuchanka("update", "prod").stdout
            assert "pg1 needs a reboot" in said
            assert "the witness qw was skipped" in said
            bed.on("qw", "touch /run/reboot-required")
            updated = bed.json("update", "prod", "--reboot", "--witness")
            assert ({"pg1", "qw"} <= {*updated["nodes"]}, updated["needs_reboot"]) == (True, [])
        if stack == "pacemaker":
            bed.file.write_text(
                bed.file.read_text().replace('"shop-read", address = "10.77.0.102"', '"b", address = "10.77.0.10"')
            )
            assert "VIP b is already in use" in bed.refuse(*APPLY, "--prune", code="obstacle")
