"""What only a machine with a kernel, a clock and a disk of its own can show, on one virtual machine."""

import asyncio
import time
from collections.abc import Iterator

import pytest

from tests.real.conftest import Watched
from tests.real.lab import RealLab, new_lab
from tests.real.vms.lab import WATCHDOG_S, on_one_machine
from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.files import File
from tuchanka.base.waiting import truth, wait_until
from tuchanka.cluster.deployment.model import Lab
from tuchanka.machines.base import Machine, Pause
from tuchanka.trials.campaign.clocks import sample
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.fault import Target

pytestmark = [pytest.mark.lab, pytest.mark.long]

NAME = "tuchanka2a"
DATA = "/var/lib/postgresql"
WRITE = f"dd if=/dev/zero of={DATA}/written bs=8k count=1 oflag=direct,sync 2>&1"
# An emulated machine on a busy host may take so long to answer.
FEW_S = 60
COMMAND_S = 10.0
# No skew touches the raw clock.
COMPARE = """
import time
def clocks():
    return time.clock_gettime(time.CLOCK_MONOTONIC), time.clock_gettime(time.CLOCK_MONOTONIC_RAW)
(skewed, raw), _, (later, raw_later) = clocks(), time.sleep(3), clocks()
print((later - skewed) / (raw_later - raw))
"""
# WDIOC_SETTIMEOUT, then a byte a second, as sbd does.
FEED = f"""
import fcntl, os, struct, time
device = os.open("/dev/watchdog", os.O_WRONLY)
fcntl.ioctl(device, 0xC0045706, struct.pack("i", {WATCHDOG_S}))
while True:
    os.write(device, b"x")
    time.sleep(1)
"""


@pytest.fixture
def place(watched: Watched) -> Iterator[RealLab]:
    assert watched
    with new_lab() as made:
        yield made


def test_what_containers_cannot_show(place: RealLab):
    on_one_machine(place, NAME, use)


async def use(lab: Lab, machine: Machine) -> None:
    """The panic has to be the machine's first stop, and the power cut needs a disk without the files of ``disks``."""
    await copies_and_commands(machine)
    await frozen(machine)
    await panic(lab, machine)
    await power_cut(machine)
    await clocks(lab, machine)
    await disks(lab, machine)


async def copies_and_commands(machine: Machine) -> None:
    assert (await machine.run(["hostname"])).stdout == f"{NAME}\n"
    assert (await machine.run(["sh", "-c", "cat; exit 3"], stdin=b"said", check=False)).status == 3
    await machine.put({"/srv/kept": File("kept\n", mode=0o600, owner="postgres")})
    assert await machine.get("/srv/kept") == b"kept\n"
    assert (await machine.run(["stat", "-c", "%U %a", "/srv/kept"])).stdout == "postgres 600\n"


async def inject(lab: Lab, machine: Machine, fault: str) -> float:
    return await CATALOGUE[fault].apply(Target(lab, NAME, (machine,)))


async def heal(lab: Lab, machine: Machine, fault: str) -> None:
    await CATALOGUE[fault].heal(Target(lab, NAME, (machine,)))


async def wrong_by(machine: Machine) -> float:
    """Return by how many seconds the machine's wall clock is ahead of ours."""
    seen = await sample(machine)
    assert seen is not None
    return seen.wall - time.time() + time.monotonic() - seen.t


async def clocks(lab: Lab, machine: Machine) -> None:
    for fault, seconds in (("clock-jump", 3600), ("clock-jump-back", -3600)):
        await inject(lab, machine, fault)
        assert await wrong_by(machine) == pytest.approx(seconds, abs=FEW_S)
        await heal(lab, machine, fault)
        assert await wrong_by(machine) == pytest.approx(0, abs=FEW_S)
    await inject(lab, machine, "clock-skew")
    counted = await machine.run(["python3", "-"], stdin=COMPARE.encode())
    assert float(counted.stdout) == pytest.approx(1.083, abs=0.005)
    await heal(lab, machine, "clock-skew")


async def disks(lab: Lab, machine: Machine) -> None:
    async def write_s() -> float:
        written = (await machine.run(["sh", "-c", WRITE])).stdout.splitlines()[-1]
        return float(written.split(", ")[-2].removesuffix(" s"))

    await inject(lab, machine, "disk-slow")
    assert await write_s() >= 0.1
    await inject(lab, machine, "data-disk-hung")
    with pytest.raises(DeadlineExceeded):
        await machine.run(["sh", "-c", WRITE], timeout=1)
    await heal(lab, machine, "disk-slow")
    assert await write_s() > 0
    await inject(lab, machine, "disk-errors")
    assert "Input/output error" in (await machine.run(["sh", "-c", WRITE], check=False)).stdout
    await machine.run(["sh", "-c", f"touch {DATA}/lost; sync"], check=False)
    await heal(lab, machine, "disk-errors")
    assert await write_s() > 0


async def frozen(machine: Machine) -> None:
    """Pause the machine while a command runs there: that ends in time, and nothing of it is left afterwards."""
    assert isinstance(machine, Pause)
    command = asyncio.create_task(machine.run(["sleep", "1234"], timeout=COMMAND_S))
    await asyncio.sleep(COMMAND_S / 2)
    await machine.pause()
    with pytest.raises((DeadlineExceeded, MachineError)):
        await command
    await machine.resume()
    # Not what asks.
    assert (await machine.run(["pgrep", "--full", "[s]leep 1234"], check=False)).status == 1


async def power_cut(machine: Machine) -> None:
    await machine.run(["sh", "-ec", f"cd {DATA}; rm synced; sync; echo kept > synced; sync; echo lost > unsynced"])
    await machine.power_off()
    assert await machine.power_state() == "off"
    assert machine.stops()[-1].reason == "power-off"
    with pytest.raises(MachineError):
        await machine.run(["true"])
    await machine.power_on()
    await machine.wait_ready()
    assert (await machine.run(["ls", DATA])).stdout.split() == ["lost+found", "synced"]


async def panic(lab: Lab, machine: Machine) -> None:
    await machine.run(["sh", "-ec", f"cd {DATA}; echo kept > synced; sync"])
    assert await machine.watchdog() == "disarmed"
    await machine.run(["systemd-run", "--quiet", "--expand-environment=no", "python3", "-c", FEED])
    await wait_until(lambda: armed(machine), deadline_s=10, what="a watchdog that is fed")
    began = await inject(lab, machine, "kernel-panic")
    await wait_until(truth(lambda: bool(machine.stops())), deadline_s=3 * WATCHDOG_S, what="the reset")
    (stop,) = machine.stops()
    assert stop.reason == "watchdog"
    assert stop.t - began >= WATCHDOG_S - 2
    await heal(lab, machine, "kernel-panic")
    await machine.wait_ready()
    assert await machine.get(f"{DATA}/synced") == b"kept\n"


async def armed(machine: Machine) -> bool:
    return await machine.watchdog() == "armed"
