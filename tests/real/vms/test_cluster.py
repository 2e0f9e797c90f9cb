"""One lab of the example's virtual machines: killed commands, a power loss, and snapshots with and without memory.

../test_killed.py has the moments that do not depend on the provider.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.killing import Moment, after, kill_at
from tests.real.lab import CLUSTER, NODES, RealLab, Running, new_lab
from tests.real.leftovers import leftovers
from tests.real.vms.lab import UP_S, VirtualLab

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.alone]

TRIAL_S = 900.0


def booted(lab: RealLab, _: Running) -> bool:
    """Whether a machine was switched on: the lab's libvirt runs then, and may be starting another."""
    return "booted" in lab.supervisor_said("witness")


# In the order in which one `up` comes by them, so that each goes on from where the one before was killed.
DURING_UP: dict[str, Moment] = {
    "machines are created": after("create"),
    "machines boot": booted,
}


@pytest.fixture(scope="module")
def virtual(watched: Watched) -> Iterator[VirtualLab]:
    """The lab is empty at first; each test builds on the earlier ones."""
    assert watched
    with new_lab(VirtualLab) as made:
        yield made


@pytest.mark.parametrize("moment", DURING_UP.values(), ids=DURING_UP)
def test_up_can_be_killed_when(virtual: VirtualLab, moment: Moment) -> None:
    kill_at(virtual, moment, "up", CLUSTER)


def test_the_next_up_completes(virtual: VirtualLab) -> None:
    virtual.up()
    assert virtual.is_healthy()


def test_a_power_loss_of_the_primary_is_recovered(virtual: VirtualLab, tmp_path: Path):
    before = virtual.primary
    virtual.run("test", "--fault", "power-off", "--rounds", "1", "--out", str(tmp_path / "out"), seconds=TRIAL_S)
    assert virtual.is_healthy()
    assert virtual.primary in {*NODES} - {before}


def test_a_lab_that_was_kept_while_it_ran_goes_on_healthy(virtual: VirtualLab):
    primary = virtual.primary
    virtual.run("snapshot", "--running", "alive")
    assert virtual.is_healthy()
    virtual.run("power-off", primary)
    virtual.run("rollback", "alive", "--yes", seconds=UP_S)
    assert virtual.is_healthy()
    assert virtual.primary == primary


def test_a_rollback_and_a_start_make_it_healthy(virtual: VirtualLab):
    virtual.run("rollback", "setup", "--yes")
    virtual.up()
    assert virtual.is_healthy()


def test_destroy_leaves_nothing_after_one_that_was_killed(virtual: VirtualLab) -> None:
    assert leftovers(virtual.folder)  # it does see a lab
    virtual.start("destroy", "--yes").kill()
    virtual.run("destroy", "--yes", seconds=UP_S)
    assert leftovers(virtual.folder) == []
