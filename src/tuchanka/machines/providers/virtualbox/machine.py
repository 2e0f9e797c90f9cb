"""A virtual machine of VirtualBox: a linked clone of its lab's template."""

import socket
import time
from collections.abc import Mapping
from ipaddress import IPv4Address
from pathlib import Path

from tuchanka.base.errors import MachineError
from tuchanka.base.files import File, write_atomically
from tuchanka.machines.base import PowerState
from tuchanka.machines.providers import powerlog
from tuchanka.machines.providers.guest import GuestMachine, data_disk_files
from tuchanka.machines.providers.machine import as_tar
from tuchanka.machines.providers.paths import DATA, LabPaths
from tuchanka.machines.providers.virtualbox.manage import info, manage, taken
from tuchanka.machines.ssh import Destination
from tuchanka.topology.machines import Limits

DOOR = "ssh"
"""The name of the port forwarding by which SSH comes in, whatever becomes of the lab's network."""
GUEST = IPv4Address("10.0.2.15")  # where VirtualBox's NAT expects a machine's only card
# The kernel names SATA disks in the order in which they answer; their ports stay.
DATA_DISK = "/dev/tuchanka_data"
RULE = 'SUBSYSTEM=="block", ENV{DEVTYPE}=="disk", DEVPATH=="*/ata3/*", SYMLINK+="tuchanka_data"\n'
# VirtualBox has no watchdog device. This one fires in the kernel, so a kernel that has panicked must reset itself.
PANIC = "kernel.panic = -1\n"


def mac(address: IPv4Address, card: int) -> str:
    """Return the MAC address of a VM's network ``card`` (1 or 2): VirtualBox's prefix, and 23 bits of its IP.

    Card 2 has the next higher bit set. Two labs may get the same addresses, but their networks are separate.
    """
    return f"080027{(int(address) & 0x7FFFFF) | (card - 1) << 23:06X}"


def colons(digits: str) -> str:
    """Format a MAC address as Linux does: ``080027AB…`` becomes ``08:00:27:ab:…``."""
    return ":".join(digits[at : at + 2] for at in range(0, len(digits), 2)).lower()


def free_port() -> int:
    """Return a free port of this host."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port


def hardware_files(address: IPv4Address, limits: Limits) -> dict[str, File]:
    """Return path → file that configures a VM's watchdog, NAT interface, data disk and process limit."""
    network = f"""\
[Match]
MACAddress={colons(mac(address, 2))}

[Link]
RequiredForOnline=no

[Network]
DHCP=no
LinkLocalAddressing=no

[Address]
Address={GUEST}/24
# What looks for the machine's address is to find the lab's.
Scope=link
"""
    return {
        # sbd starts with corosync, and doesn't wait until udev has found a watchdog.
        "/etc/modules-load.d/tuchanka.conf": File("softdog\ndm_mod\n"),
        "/etc/systemd/network/10-management.network": File(network),
        "/etc/udev/rules.d/61-tuchanka.rules": File(RULE),
        "/etc/sysctl.d/tuchanka.conf": File(f"kernel.threads-max = {limits.processes}\n{PANIC}"),
        **data_disk_files(DATA_DISK, DATA),
    }


# --- The machine that a lab's others are linked clones of: never switched on, it has the image's disks

SNAPSHOT = "base"
CONTROLLER = "sata"
SEED_PORT = 3  # after the disks of the image
CONVERT_S = 300.0
VIDEO_MB = 16


def template_name(lab: LabPaths, image: str) -> str:
    """Return what the template of the image is called in VirtualBox; no machine's name has a dot."""
    return f"{lab.label}.{image}"


def group_of(lab: LabPaths) -> str:
    """Return the group in which VirtualBox shows the lab."""
    return f"/tuchanka/{lab.label}"


async def make_template(
    lab: LabPaths, image: str, disks: tuple[Path, ...], *, memory_bytes: int, adapter: str
) -> None:
    """Create the VM that a lab's machines are cloned from, unless it exists; it gets the raw ``disks`` in order.

    ``image`` names the template, and ``adapter`` is the lab's host-only network adapter.
    """
    name = template_name(lab, image)
    if SNAPSHOT in taken(name):
        return
    machines = lab.folder / "machines"
    folder = machines / image
    folder.mkdir(parents=True, exist_ok=True)
    machines.chmod(0o700)  # the disks have passwords and keys on them, and VirtualBox makes its files world-readable
    if await info(name):  # a killed command has left it half made
        await manage("unregistervm", name, "--delete")
    await manage(
        *("createvm", f"--name={name}", "--platform-architecture=x86", "--ostype=Debian_64"),
        *(f"--groups={group_of(lab)}", f"--basefolder={machines}", "--register"),
    )
    await manage(
        *("modifyvm", name, "--firmware=efi", f"--memory={memory_bytes >> 20}", "--cpus=1", f"--vram={VIDEO_MB}"),
        *("--graphicscontroller=vmsvga", "--rtc-use-utc=on", "--audio-enabled=off", "--x86-x2apic=on"),
        *("--nic1=hostonly", f"--host-only-adapter1={adapter}", "--nic-type1=virtio"),
        *("--nic2=nat", "--nic-type2=virtio", "--nat-localhostreachable2=off"),
    )
    await manage(
        *("storagectl", name, f"--name={CONTROLLER}", "--add=sata", "--controller=IntelAhci", "--bootable=on"),
        *(f"--portcount={SEED_PORT + 1}", "--hostiocache=on"),
    )
    for port, disk in enumerate(disks):
        copy = folder / f"{disk.stem}.vdi"
        copy.unlink(missing_ok=True)
        await manage("convertfromraw", str(disk), str(copy), "--format=VDI", seconds=CONVERT_S)
        await attach_disk(name, port, copy)
    await manage("snapshot", name, "take", SNAPSHOT)


async def attach_disk(machine: str, port: int, disk: Path) -> None:
    """Plug a disk into the machine's controller."""
    where = (f"--storagectl={CONTROLLER}", f"--port={port}", "--device=0", "--type=hdd")
    await manage("storageattach", machine, *where, f"--medium={disk}")


async def clone_template(lab: LabPaths, image: str, machine: str, seed: Path) -> None:
    """Create a linked clone of the template, and attach ``seed``, which it unpacks at its first boot, as a disk."""
    await manage(
        *("clonevm", template_name(lab, image), f"--snapshot={SNAPSHOT}", "--options=link", f"--name={machine}"),
        *(f"--groups={group_of(lab)}", f"--basefolder={lab.folder / 'machines'}", "--register"),
    )
    disk = seed.with_suffix(".vdi")
    disk.unlink(missing_ok=True)
    await manage("convertfromraw", str(seed), str(disk), "--format=VDI")
    await attach_disk(machine, SEED_PORT, disk)


SMALLEST_DISK = 1 << 20
OFF = ("poweroff", "aborted", "saved")
PAUSED = "paused"
NEW = "new"
"""The snapshot that every machine begins with."""
NO_STALL = "VirtualBox has no watchdog that keeps running in a paused machine; use the fault kernel-panic instead"
NO_BREAKING = "the watchdog of a VirtualBox machine is a part of the machine's kernel"


class VirtualBoxMachine(GuestMachine):
    """One machine; VirtualBox knows it from when it is first needed until its disk is emptied."""

    boot_s = 120.0
    no_stall = NO_STALL

    def __init__(self, lab: LabPaths, name: str, address: IPv4Address, *, image: str, limits: Limits) -> None:
        """Describe a lab's VM, without creating it; ``image`` names the template that it is cloned from."""
        paths = lab.machine(name)
        to = Destination(name, paths.disk / "ssh_config", paths.run / "ssh")
        super().__init__(lab, name, address, limits=limits, to=to, has_bmc=False)
        self.image = image
        self.vm = f"{lab.label}-{name}"

    # --- What VirtualBox knows

    async def _state(self) -> str:
        """Return VirtualBox's ``VMState``, such as ``running``; ``poweroff`` if the VM does not exist."""
        return (await info(self.vm)).get("VMState", OFF[0])

    async def seed(self, files: Mapping[str, File]) -> None:
        """Write the seed disk: a tar of these files and the hardware's configuration, for the first boot."""
        self.paths.disk.mkdir(parents=True, exist_ok=True)
        hardware = hardware_files(self.address, self.limits)
        packed = as_tar(hardware | dict(files))
        # VirtualBox makes no smaller disks.
        write_atomically(self.seed_file, packed + bytes(-len(packed) % SMALLEST_DISK), mode=0o600)

    async def _make(self) -> None:
        """Create the VM as a clone of the lab's template, unless it exists, and take its first snapshot."""
        if NEW in taken(self.vm):
            return
        await self._remove()  # what a killed command has left half made
        await clone_template(self.lab, self.image, self.vm, self.seed_file)
        await manage("modifyvm", self.vm, *(f"--mac-address{card}={mac(self.address, card)}" for card in (1, 2)))
        await manage("modifyvm", self.vm, "--uart1", "0x3F8", "4", "--uart-mode1", "file", str(self.paths.console))
        await manage("snapshot", self.vm, "take", NEW)

    async def _remove(self) -> None:
        """Unregister the VM and delete its disks, if it exists."""
        if await info(self.vm):
            await manage("unregistervm", self.vm, "--delete")

    # --- Power

    async def power_state(self) -> PowerState:
        """Return whether VirtualBox has the VM on or off; a paused VM is on."""
        return "off" if await self._state() in OFF else "on"

    async def power_on(self) -> None:
        """Boot it, unless it is on, and end a pause."""
        async with self.starting():
            if await self._state() in OFF:
                await self._make()
                cable = "off" if self.paths.unlinked.exists() else "on"
                await manage("modifyvm", self.vm, f"--cable-connected1={cable}")
                await self._open_door()
                await manage("startvm", self.vm, "--type=headless")
                powerlog.record(self.paths.log, "booted")
            await self.resume()

    async def _open_door(self) -> None:
        """Forward a free local port to the VM's SSH port, and write that port into the SSH configuration."""
        if "Forwarding(0)" in await info(self.vm):
            await manage("modifyvm", self.vm, "--nat-pf2", "delete", DOOR)
        port = free_port()
        await manage("modifyvm", self.vm, "--nat-pf2", f"{DOOR},tcp,127.0.0.1,{port},{GUEST},22")
        self.write_ssh_config("127.0.0.1", port)

    async def power_off(self, reason: str = "power-off") -> float:
        """Cut the VM's power, close its SSH connection, and return the monotonic time of the cut."""
        if await self._state() not in OFF:
            powerlog.record(self.paths.log, "power cut", reason=reason)
            await manage("controlvm", self.vm, "poweroff")
        moment = time.monotonic()
        await self.disconnect()
        return moment

    async def reset(self, reason: str = "reset") -> float:
        """End any pause, hard-reset the VM, and return the monotonic time of the reset."""
        await self.must_be_on()
        await self.resume()
        powerlog.record(self.paths.log, "power cut", reason=reason)
        await manage("controlvm", self.vm, "reset")
        moment = time.monotonic()
        await self.disconnect()
        return moment

    # --- Link, watchdog

    async def link(self, *, up: bool) -> float:
        """Connect or disconnect the VM's lab network, also for later boots; return the monotonic time."""
        self.keep(self.paths.unlinked, there=not up)
        if await self._state() not in OFF:
            await manage("controlvm", self.vm, "setlinkstate1", "on" if up else "off")
        return time.monotonic()

    async def disable_watchdog(self) -> float:
        """Raise ``MachineError``: VirtualBox can't simulate a watchdog that fails to fire."""
        raise MachineError(f"its watchdog can't fail: {NO_BREAKING}", where=self.name)

    async def enable_watchdog(self) -> None:
        """Do nothing, since ``disable_watchdog`` always refuses under VirtualBox."""

    # --- Disks

    def snapshots(self) -> tuple[str, ...]:
        """The snapshots' names, oldest first, without the one that every machine begins with."""
        return tuple(name for name in taken(self.vm) if name != NEW)

    async def snapshot(self, name: str) -> None:
        """Take a snapshot of the VM, which must be off; the VM is created first if necessary."""
        await self.must_be_off()
        await self._make()
        await manage("snapshot", self.vm, "take", name)

    async def rollback(self, name: str | None) -> None:
        """Restore a snapshot and delete the later ones; ``None`` deletes the VM, which is later cloned anew."""
        await self.must_be_off()
        if name is None:
            await self._remove()
            return
        await manage("snapshot", self.vm, "restore", name)
        names = self.snapshots()
        for later in reversed(names[names.index(name) + 1 :]):
            await manage("snapshot", self.vm, "delete", later)

    # --- Pause

    async def _set_paused(self, *, paused: bool) -> None:
        await manage("controlvm", self.vm, "pause" if paused else "resume")

    async def paused(self) -> bool:
        """Say whether VirtualBox has the VM paused."""
        return await self._state() == PAUSED
