"""What a machine with a kernel of its own can be made to do from inside, whichever hypervisor runs it."""

import asyncio
import time
from abc import abstractmethod
from collections.abc import Callable
from importlib.resources import files
from ipaddress import IPv4Address
from pathlib import Path
from typing import ClassVar, Protocol

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.files import File
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import wait_until
from tuchanka.machines.base import Power, Ready, WatchdogState
from tuchanka.machines.providers import powerlog
from tuchanka.machines.providers.bridge import ON_ONE_LINK, Addresses, BridgeTraffic
from tuchanka.machines.providers.machine import SHUTDOWN_S, LabMachine
from tuchanka.machines.providers.paths import LabPaths
from tuchanka.machines.ssh import Destination, SshNode
from tuchanka.topology.machines import Limits

# --- The device below a machine's data disk through which it can fail: made anew at each boot, sound

DATA_DEVICE = "data"
"""Its name; the file system is on ``/dev/mapper/DEVICE``, and dmsetup(8) is in the image."""
DATA_UNIT = "tuchanka-data-disk.service"


def data_disk_files(disk: str, folder: str) -> dict[str, File]:
    """Return path → file to mount ``disk`` at ``folder`` through a device-mapper device, for disk faults."""
    device = disk.strip("/").replace("/", "-") + ".device"
    unit = f"""\
[Unit]
Description=Device through which the data disk can fail
DefaultDependencies=no
BindsTo={device}
After={device} systemd-udevd.service
Before=local-fs-pre.target shutdown.target
Conflicts=shutdown.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh -ec 'dmsetup create {DATA_DEVICE} --table "0 $$(blockdev --getsz {disk}) linear {disk} 0"'
"""
    options = f"defaults,noatime,x-systemd.requires={DATA_UNIT}"
    return {
        f"/etc/systemd/system/{DATA_UNIT}": File(unit),
        "/etc/fstab": File(f"/dev/mapper/{DATA_DEVICE} {folder} ext4 {options} 0 0\n"),
    }


# --- What a virtual machine has to know of its hardware: its drivers, its second network card, its limits. Pure

# sbd starts with corosync, and doesn't wait until udev has found the watchdog.
MODULES = ("virtio_net", "virtio_rng", "i6300esb", "dm_mod")
# They look for what these machines don't have, at each boot and whenever a unit is enabled; an empty file masks one
# (systemd.generator(7)).
GENERATORS = (
    *("cryptsetup", "gpt-auto", "hibernate-resume", "integritysetup", "rc-local", "run", "ssh", "system-update"),
    *("tpm2", "veritysetup"),
)
FOUND_BY_UDEV = ("block", "net", "misc", "watchdog")


def hardware_files(management_mac: str, limits: Limits) -> dict[str, File]:
    """Return path → file of a VM's drivers, limits and management interface, which has ``management_mac``."""
    subsystems = " ".join(f"--subsystem-match={name}" for name in FOUND_BY_UDEV)
    trigger = f"[Service]\nExecStart=\nExecStart=udevadm trigger --type=all --action=add {subsystems}\n"
    network = f"""\
[Match]
MACAddress={management_mac}

[Link]
RequiredForOnline=no

[Network]
DHCP=no
LinkLocalAddressing=ipv6
IPv6AcceptRA=no
"""
    return {
        "/etc/modules-load.d/tuchanka.conf": File("".join(f"{name}\n" for name in MODULES)),
        # The rest is there from the start, or isn't used; looking at all of it takes an emulated machine ten seconds.
        "/etc/systemd/system/systemd-udev-trigger.service.d/tuchanka.conf": File(trigger),
        "/etc/systemd/network/10-management.network": File(network),
        "/etc/sysctl.d/tuchanka-limits.conf": File(f"kernel.threads-max = {limits.processes}\n"),
    } | {f"/etc/systemd/system-generators/systemd-{name}-generator": File("") for name in GENERATORS}


# --- Faults of a machine's own kernel, clock and disk, over nothing but commands on it
#
# The data disk is below a device-mapper device, see above, whose table is replaced: the file system, and those who
# have files open, notice nothing but what the new table does. Sources: dmsetup(8), and the kernel's documentation of
# dm-flakey, dm-delay and sysrq.

# The command must have ended before the panic cuts the connection.
PANIC_IN_S = 0.2
PANIC = f"(sleep {PANIC_IN_S}; echo c > /proc/sysrq-trigger) < /dev/null > /dev/null 2>&1 &"
# What is under way goes on with the new table; a flush, or a lock of the file system, could wait for a hung disk.
REPLACE = f"""\
dmsetup load {DATA_DEVICE} --table "$1"
dmsetup resume --noflush --nolockfs {DATA_DEVICE}
"""
HANG = f"dmsetup suspend --noflush --nolockfs {DATA_DEVICE}"
TIME_SERVICE = "chrony.service"
NO_SLOWING = "only the data disk of a virtual machine can be slowed down: use the fault disk-slow"


class Guest(Runner, Ready, Power, Protocol):
    """What a machine can do already."""


class OwnKernel:
    """Makes a ``Guest`` one with ``Panic``, ``OwnClock``, ``DiskFaults`` and ``DiskHang``.

    What it boots with is sound, so one that is off has nothing to heal.
    """

    async def panic(self: Guest) -> float:
        """Crash the machine's kernel by sysrq, and return the monotonic time of the panic."""
        await self.run(["sh", "-c", PANIC])
        await asyncio.sleep(PANIC_IN_S)
        return time.monotonic()

    async def step_clock(self: Guest, seconds: float) -> float:
        """Stop chrony, and move the machine's clock by ``seconds``; return the monotonic time of that."""
        return await _clock(self, "step", seconds)

    async def skew_clock(self: Guest, ppm: int) -> float:
        """Stop chrony, and make the machine's clock run faster by ``ppm``; return the monotonic time of that."""
        return await _clock(self, "skew", ppm)

    async def correct_clock(self: Guest) -> None:
        """Set the machine's clock to this host's and start chrony, unless chrony runs or the machine is off."""
        if not await takes_commands(self):
            return
        running = await self.run(["systemctl", "is-active", "--quiet", TIME_SERVICE], check=False)
        if running.status != 0:
            await _clock(self, "set", time.time())
            await self.run(["systemctl", "start", TIME_SERVICE])

    async def fail_disk(self: Guest) -> float:
        """Make all I/O on the data disk fail, by dm-flakey; return the monotonic time at which that began."""
        return await _lay_below(self, "flakey", "0 1")

    async def slow_disk(self: Guest, milliseconds: int) -> float:
        """Delay the data disk's reads, writes and flushes, by dm-delay; return the monotonic time of that."""
        return await _lay_below(self, "delay", str(milliseconds))

    async def heal_disk(self: Guest) -> None:
        """End the data disk's failure, delay or hang with a linear mapping, unless the machine is off."""
        if await takes_commands(self):
            await _lay_below(self, "linear")

    async def hang_disk(self: Guest) -> float:
        """Suspend the data disk, so that all I/O waits; return the monotonic time at which that began."""
        await self.run(["sh", "-c", HANG])
        return time.monotonic()

    async def release_disk(self: Guest) -> None:
        """Resume the I/O of a data disk that ``hang_disk`` has suspended, unless the machine is off."""
        if await takes_commands(self):
            await self.run(["dmsetup", "resume", DATA_DEVICE])


async def takes_commands(machine: Guest) -> bool:
    """Return false if the machine is off; otherwise wait until it has booted, and return true."""
    if await machine.power_state() == "off":
        return False
    await machine.wait_ready()
    return True


async def _clock(machine: Guest, verb: str, value: float) -> float:
    """Stop chrony, and run ``set_clock.py VERB VALUE`` on the machine; return the monotonic time."""
    await machine.run(["systemctl", "stop", TIME_SERVICE])
    program = files("tuchanka.machines.providers").joinpath("set_clock.py").read_bytes()
    await machine.run(["python3", "-", verb, str(value)], stdin=program)
    return time.monotonic()


async def _lay_below(machine: Guest, target: str, *arguments: str) -> float:
    """Switch the data disk's device-mapper table to this ``target``; return the monotonic time."""
    # Every target that is used here has the same beginning.
    begin, size, _, device, offset, *_ = (await machine.run(["dmsetup", "table", DATA_DEVICE])).stdout.split()
    table = " ".join((begin, size, target, device, offset, *arguments))
    await machine.run(["sh", "-ec", REPLACE, "disk", table])
    return time.monotonic()


# --- Delays by the machine's own kernel, where the host's may have no netem
#
# What arrives is led through a device of its own, because only what leaves a device can wait. Sources: tc-netem(8),
# tc-mirred(8).

DELAY = Path(__file__).with_name("delay_link.sh").read_text(encoding="utf-8")


class GuestTraffic(BridgeTraffic):
    """``Traffic`` at the lab's bridge, ``Latency`` in the machines."""

    def __init__(self, namespace: Path, machine: Callable[[str], Guest], routed: Addresses = ON_ONE_LINK) -> None:
        """``machine`` looks up a virtual machine by its name."""
        super().__init__(namespace, routed)
        self.machine = machine

    async def delay(self, machine: str, milliseconds: int) -> float:
        """Delay the packets that the machine receives; return the monotonic time at which that began."""
        await self.machine(machine).run(["sh", "-ec", DELAY, "delay", f"{milliseconds}ms"])
        return time.monotonic()

    async def undelay(self, machine: str) -> None:
        """Remove the delay of the machine's incoming packets; a machine that is off boots without it."""
        guest = self.machine(machine)
        if await takes_commands(guest):
            await guest.run(["sh", "-ec", DELAY, "undelay"])


# --- What the virtual machines of every hypervisor have in common: a system of their own that takes commands by SSH

WATCHDOG = "/sys/class/watchdog/watchdog0/state"


class GuestMachine(LabMachine, SshNode, OwnKernel):
    """A virtual machine of a lab, but for what its hypervisor does."""

    boot_s: ClassVar[float]
    """How long a boot may take, in seconds."""

    no_stall: ClassVar[str]
    """Why its kernel can't be stopped while its watchdog goes on."""

    def __init__(
        self, lab: LabPaths, name: str, address: IPv4Address, *, limits: Limits, to: Destination, has_bmc: bool
    ) -> None:
        """Describe a lab's virtual machine, which SSH reaches at ``to``; nothing is created or started."""
        LabMachine.__init__(self, lab, name, has_bmc=has_bmc)
        SshNode.__init__(self, to)
        self.address = address
        self.limits = limits

    @property
    def seed_file(self) -> Path:
        """The tar archive of files that the machine unpacks at its first boot."""
        return self.paths.disk / "seed.tar"

    @abstractmethod
    async def paused(self) -> bool:
        """Return whether the hypervisor has paused the machine."""

    @abstractmethod
    async def _set_paused(self, *, paused: bool) -> None:
        """Have the hypervisor stop the machine's processor, or let it continue."""

    async def pause(self) -> float:
        """Pause the machine together with its watchdog's clock, log that, and return the monotonic time."""
        await self.must_be_on()
        await self._set_paused(paused=True)
        powerlog.record(self.paths.log, "frozen")
        return time.monotonic()

    async def resume(self) -> float:
        """Resume the machine if it is paused, and return the monotonic time."""
        if await self.paused():
            await self._set_paused(paused=False)
            powerlog.record(self.paths.log, "thawed")
        return time.monotonic()

    def write_ssh_config(self, host: str, port: int = 22) -> None:
        """Make SSH reach the machine at this address, with the lab's keys."""
        keys = self.lab.ssh
        self.destination.config.write_text(
            f"Host {self.name}\n    HostName {host}\n    Port {port}\n    HostKeyAlias {self.name}\n    User root\n"
            f"    IdentityFile {keys}/id_ed25519\n    IdentitiesOnly yes\n    UserKnownHostsFile {keys}/known_hosts\n"
        )

    async def wait_ready(self) -> None:
        """Wait until its systemd has reached multi-user.target, which comes after the network."""
        await self.must_be_on()

        async def booted() -> bool:
            # Without a link systemd waits for one, for two minutes.
            return await self.reached("basic.target" if self.paths.unlinked.exists() else "multi-user.target")

        def written() -> int:
            return self.paths.console.stat().st_size if self.paths.console.exists() else 0

        # A slow one is given time as long as its console shows that it gets on.
        hint, what = f"see {self.paths.console}", f"the boot of {self.name}"
        await wait_until(booted, deadline_s=self.boot_s, what=what, reached=written, hint=hint)

    async def shut_down(self) -> None:
        """Shut the machine down through systemd, and wait until it is off; raise if it is paused."""
        if await self.power_state() == "off":
            return
        if await self.paused():
            hint = f"run 'tuchanka power-off {self.name}' instead"
            raise MachineError("is paused, so it can't shut down", where=self.name, hint=hint, code="machine-paused")
        await self.run(["systemctl", "--no-block", "poweroff"])
        await self.wait_off(SHUTDOWN_S)
        await self.disconnect()

    async def watchdog(self) -> WatchdogState:
        """Return the watchdog's state by sysfs: ``absent`` if the machine is off, ``unknown`` without an answer."""
        if await self.power_state() == "off":
            return "absent"
        try:
            state = (await self.run(["cat", WATCHDOG], check=False, timeout=5)).stdout.strip()
        except MachineError, DeadlineExceeded:
            return "unknown"
        return "armed" if state == "active" else "disarmed"

    async def stall(self) -> float:
        """Raise ``MachineError``: this hypervisor can't freeze a machine while its watchdog keeps counting."""
        raise MachineError(f"can't be stalled: {self.no_stall}", where=self.name)

    async def end_stall(self) -> None:
        """Do nothing, because ``stall`` always refuses on a virtual machine."""
