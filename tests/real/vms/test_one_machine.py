"""One virtual machine: booted, used, reset by its watchdog, and cut off its power."""

import time
from collections.abc import Iterator

import pytest

from tests.real.conftest import Watched
from tests.real.lab import RealLab, new_lab
from tests.real.vms.lab import on_one_machine
from tuchanka.base.errors import MachineError
from tuchanka.base.files import File
from tuchanka.base.waiting import truth, wait_until
from tuchanka.cluster.deployment.model import Lab
from tuchanka.machines.base import Machine

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

NAME = "witness"
# An emulated machine may need several seconds for an answer, while other tests run.
WATCHDOG_S = 20
# Opens the watchdog, sets its timeout (WDIOC_SETTIMEOUT), feeds it once, and dies without closing it in good order.
FEED_ONCE = f"""
import fcntl, os, struct
device = os.open("/dev/watchdog", os.O_WRONLY)
fcntl.ioctl(device, 0xC0045706, struct.pack("i", {WATCHDOG_S}))
os.write(device, b"x")
"""


@pytest.fixture
def place(watched: Watched) -> Iterator[RealLab]:
    assert watched
    with new_lab() as made:
        yield made


def test_a_virtual_machine_boots_and_obeys_and_its_watchdog_resets_it(place: RealLab):
    on_one_machine(place, NAME, use)


async def use(_: Lab, machine: Machine) -> None:
    await copies_and_commands(machine)
    await watchdog(machine)
    await power_cut(machine)


async def copies_and_commands(machine: Machine) -> None:
    assert (await machine.run(["hostname"])).stdout == f"{NAME}\n"
    assert (await machine.run(["sh", "-c", "cat; exit 3"], stdin=b"said", check=False)).status == 3
    await machine.put({"/srv/kept": File("kept\n", mode=0o600, owner="postgres")})
    assert await machine.get("/srv/kept") == b"kept\n"
    assert (await machine.run(["stat", "-c", "%U %a", "/srv/kept"])).stdout == "postgres 600\n"
    await machine.run(["sync"])


async def watchdog(machine: Machine) -> None:
    assert await machine.watchdog() == "disarmed"
    before = time.monotonic()
    await machine.run(["python3", "-"], stdin=FEED_ONCE.encode())
    assert await machine.watchdog() == "armed"
    await wait_until(truth(lambda: bool(machine.stops())), deadline_s=3 * WATCHDOG_S, what="the reset")
    (stop,) = machine.stops()
    assert stop.reason == "watchdog"
    assert stop.t - before >= WATCHDOG_S - 1


async def power_cut(machine: Machine) -> None:
    await machine.power_off()
    assert await machine.power_state() == "off"
    assert [stop.reason for stop in machine.stops()] == ["watchdog", "power-off"]
    with pytest.raises(MachineError):
        await machine.run(["true"])
