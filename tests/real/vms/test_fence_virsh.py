"""The nodes fence each other through the lab's libvirt, with Debian's fence_virsh."""

import re
from collections.abc import Iterator

import pytest

from tests.real.conftest import Watched
from tests.real.lab import AS_POSTGRES, NODES, RealLab, new_lab, wait_for
from tests.real.vms.lab import EXAMPLE, UP_S

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.alone]

# No watchdog level: only the agent can allow a promotion. An emulated machine needs long to log in.
DEVICE = '{ agent = "fence_virsh", parameters = { login_timeout = 60, shell_timeout = 30 } }'
TIMING = "\n[timing]\ndevice_start_s = 120\ndevice_timeout_s = 120\ndevice_monitor_s = 300\n"
FENCING = '\n[clusters.tuchanka2.fencing]\nlevels = ["device"]\n' + "".join(
    f"devices.{n} = {DEVICE}\n" for n in NODES
)


@pytest.fixture(scope="module")
def lab(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    file = tmp_path_factory.mktemp("virsh") / "vm.toml"
    file.write_text(EXAMPLE.read_text().replace("\n[timing]\n", TIMING) + FENCING)
    with new_lab() as made:
        made.run("--topology", str(file), "up", seconds=2 * UP_S)
        yield made


def test_a_login_cannot_touch_another_machine(lab: RealLab) -> None:
    agent = ("fence_virsh", "--ip=192.168.96.254", "--username=fence-tuchanka2b", "--login-timeout=60")
    agent += ("--shell-timeout=30", "--password-script=/usr/lib/tuchanka/fencing/password-tuchanka2b", "-o", "status")
    assert "Status: ON" in lab.run("exec", "tuchanka2a", "--", *agent, "--plug=tuchanka2b").stdout
    refused = lab.run("exec", "tuchanka2a", "--", *agent, "--plug=witness", "--missing-as-off", status=1)
    assert "existing name" in refused.stderr


def test_an_unlinked_primary_is_switched_off_before_the_promotion(lab: RealLab) -> None:
    """A whole trial would add twenty minutes of repair and checks on emulated machines."""
    lab.run("fault", "inject", "unlink", "tuchanka2a", seconds=UP_S)

    def ask_standby(*command: str) -> str:
        return lab.run("exec", "tuchanka2b", "--", *command).stdout.strip()

    def is_promoted() -> bool:
        return ask_standby(*AS_POSTGRES, "psql", "-XAtc", "select pg_is_in_recovery()") == "f"

    wait_for(is_promoted, "the promotion", seconds=UP_S, every=10)
    history = ask_standby("stonith_admin", "--history=tuchanka2a", "--output-as=xml")
    assert re.search(r'target="tuchanka2a".* status="success"', history)
