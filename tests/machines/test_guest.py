"""What is done to a machine's own kernel, clock and disk, as far as it shows without such a machine."""

import asyncio
import ctypes

import pytest

from tests.fake_machines import FakeMachine, FakeProvider
from tuchanka.base.runner import Completed
from tuchanka.machines.base import DiskFaults, DiskHang, OwnClock, Panic
from tuchanka.machines.providers import set_clock
from tuchanka.machines.providers.guest import OwnKernel


class Machine(OwnKernel, FakeMachine):
    """Asks its kernel by commands."""


@pytest.fixture
def machine() -> Machine:
    provider = FakeProvider([("dmsetup table", Completed(0, "0 2097152 delay 254:16 0 100\n", ""))])
    machine = Machine("a", provider)
    machine.on = True
    return machine


def commands(machine: Machine) -> list[str]:
    return machine.provider.commands()


def test_it_has_every_capability_of_a_kernel_of_its_own(machine: Machine):
    assert all(isinstance(machine, capability) for capability in (Panic, OwnClock, DiskFaults, DiskHang))


def test_whatever_the_disk_does_is_laid_upon_the_same_device(machine: Machine):
    for work in (machine.fail_disk(), machine.slow_disk(250), machine.heal_disk()):
        asyncio.run(work)
    tables = [command.partition(" disk ")[2] for command in commands(machine) if "dmsetup load" in command]
    assert tables == ["0 2097152 flakey 254:16 0 0 1", "0 2097152 delay 254:16 0 250", "0 2097152 linear 254:16 0"]


def test_what_is_off_has_nothing_to_heal(machine: Machine):
    machine.on = False
    for work in (machine.heal_disk(), machine.release_disk(), machine.correct_clock()):
        asyncio.run(work)
    assert commands(machine) == []


@pytest.mark.parametrize(("status", "set_again"), [(0, False), (3, True)])
def test_a_clock_is_corrected_where_nothing_keeps_it_right(status: int, set_again: bool, machine: Machine):
    machine.provider.script = [("is-active", Completed(status, "", ""))]
    asyncio.run(machine.correct_clock())
    assert any("python3 - set" in command for command in commands(machine)) == set_again
    assert (commands(machine)[-1] == "systemctl start chrony.service") == set_again


def test_the_kernel_fills_the_structure_where_it_is_read():
    seen = set_clock.Timex()  # with no mode set adjtimex only tells
    assert ctypes.CDLL(None).adjtimex(ctypes.byref(seen)) >= 0
    assert abs(seen.tick - set_clock.TICK_US) <= set_clock.TICK_US // 10
    assert seen.seconds > 1_700_000_000


def test_it_does_what_it_knows():
    with pytest.raises(SystemExit, match="stop: not 'step'"):
        set_clock.main("stop", "1")
