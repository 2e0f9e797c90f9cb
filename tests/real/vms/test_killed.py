"""The command line under virtual machines, killed with SIGKILL at ten points: the next command goes on."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.killing import Moment, after, beats, kill_at, power_cut, says
from tests.real.lab import CLUSTER, RealLab, Running, new_lab
from tests.real.leftovers import leftovers
from tests.real.vms.lab import UP_S, VirtualLab

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.alone]


def booted(lab: RealLab, _: Running) -> bool:
    """Whether a machine was switched on: the lab's libvirt runs then, and may be starting another."""
    return "booted" in lab.supervisor_said("witness")


# In the order in which one `up` comes by them, so that each goes on from where the one before was killed.
DURING_UP: dict[str, Moment] = {
    "machines are created": after("create"),
    "machines boot": booted,
    "one machine is installed": after("install"),
    "the setup is done": after("setup"),
    "the cluster starts": after("start"),
}


@pytest.fixture(scope="module")
def victim(watched: Watched) -> Iterator[VirtualLab]:
    assert watched
    with new_lab(VirtualLab) as made:
        yield made


@pytest.mark.parametrize("moment", DURING_UP.values(), ids=DURING_UP)
def test_up_can_be_killed_when(victim: VirtualLab, moment: Moment) -> None:
    kill_at(victim, moment, "up", CLUSTER)


def test_the_next_up_completes(victim: VirtualLab) -> None:
    victim.up()
    assert victim.is_healthy()


@pytest.mark.parametrize("point", ["a steady heartbeat", "the power cut", "the restore"])
def test_up_completes_after_a_test_was_killed_at(victim: VirtualLab, point: str, tmp_path: Path) -> None:
    moments = {
        "a steady heartbeat": beats(tmp_path),
        "the power cut": power_cut(victim),
        "the restore": says("delete Pacemaker's promotion score"),
    }
    kill_at(victim, moments[point], "test", CLUSTER, "--fault", "power-off", "--out", str(tmp_path))
    victim.up()
    assert victim.is_healthy()


def test_up_completes_after_a_restore_was_killed(victim: VirtualLab) -> None:
    node = victim.standby
    victim.run("power-off", node)
    kill_at(victim, says("reset Pacemaker's fail count"), "restore", node)
    victim.up()
    assert victim.is_healthy()


def test_destroy_leaves_nothing_after_one_that_was_killed(victim: VirtualLab) -> None:
    assert leftovers(victim.folder)  # it does see a lab
    victim.start("destroy", "--yes").kill()
    victim.run("destroy", "--yes", seconds=UP_S)
    assert leftovers(victim.folder) == []
