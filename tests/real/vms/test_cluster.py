"""The example's cluster of virtual machines: a power loss, and snapshots with and without memory."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import NODES, new_lab
from tests.real.vms.lab import UP_S, VirtualLab

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.alone]

TRIAL_S = 900.0


@pytest.fixture(scope="module")
def virtual(watched: Watched) -> Iterator[VirtualLab]:
    assert watched
    with new_lab(VirtualLab) as made:
        made.up()
        yield made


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
