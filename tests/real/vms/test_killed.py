"""The command line under virtual machines, killed with SIGKILL: the next command goes on.

../test_killed.py has the moments that do not depend on the provider.
"""

from collections.abc import Iterator

import pytest

from tests.real.conftest import Watched
from tests.real.killing import Moment, after, kill_at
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


def test_destroy_leaves_nothing_after_one_that_was_killed(victim: VirtualLab) -> None:
    assert leftovers(victim.folder)  # it does see a lab
    victim.start("destroy", "--yes").kill()
    victim.run("destroy", "--yes", seconds=UP_S)
    assert leftovers(victim.folder) == []
