"""The VirtualBox provider: a lab of virtual machines that an ordinary user may have."""

import os
import re
import shutil
from collections.abc import Callable, Sequence
from dataclasses import replace
from ipaddress import IPv4Network, ip_network
from pathlib import Path

from tuchanka.base.errors import HostError, MachineError, Problem
from tuchanka.machines import programs
from tuchanka.machines.base import Bmc, Cut, Latency, Missing, SlowSystemDisk, Stall, Traffic, WatchdogFailure
from tuchanka.machines.providers import disk_images, registry
from tuchanka.machines.providers.guest import NO_SLOWING
from tuchanka.machines.providers.host import HostCheck, read
from tuchanka.machines.providers.images import root_of
from tuchanka.machines.providers.paths import DATA, LabPaths
from tuchanka.machines.providers.provider import LabProvider
from tuchanka.machines.providers.registry import Kind
from tuchanka.machines.providers.virtualbox import boot
from tuchanka.machines.providers.virtualbox.machine import (
    NO_BREAKING,
    NO_STALL,
    OFF,
    VirtualBoxMachine,
    colons,
    group_of,
    mac,
    make_template,
    template_name,
)
from tuchanka.machines.providers.virtualbox.manage import PROGRAM, adapters, ask, info, manage, names
from tuchanka.machines.recipe import Recipe
from tuchanka.machines.systems.debian_image import with_kernel
from tuchanka.topology.types import Topology

NO_NETWORK = "VirtualBox's network can't simulate packet loss or latency"
NO_BMC = "VirtualBox labs have no BMCs"
UNTESTED = "'virtualbox' is experimental: no test has booted a VirtualBox machine yet"
EXPERIMENTAL = Problem("provider", UNTESTED, "see docs/test.md#virtual-machines", "warning")


def missing() -> Missing:
    """Return each capability that VirtualBox machines lack on every host → the reason."""
    return {
        Stall: NO_STALL,
        SlowSystemDisk: NO_SLOWING,
        WatchdogFailure: NO_BREAKING,
        Traffic: NO_NETWORK,
        Latency: NO_NETWORK,
        Bmc: NO_BMC,
    }


# --- A network that is left alone


class Unbreakable:
    """Refuses to do anything to the network, and has nothing to take back."""

    async def block(self, name: str, cuts: Sequence[Cut]) -> float:
        """Raise ``HostError``: VirtualBox's network can't be partitioned."""
        raise HostError(f"the network fault {name!r} ({len(cuts)} cuts) is not possible: {NO_NETWORK}")

    async def unblock(self, name: str | None = None) -> None:
        """Do nothing, since ``block`` always refuses under VirtualBox."""

    async def blocked(self) -> tuple[str, ...]:
        """Return the names of the active network faults: none, since VirtualBox supports none."""
        return ()

    async def delay(self, machine: str, milliseconds: int) -> float:
        """Raise ``HostError``: VirtualBox's network can't add latency."""
        raise HostError(f"can't be delayed by {milliseconds} ms: {NO_NETWORK}", where=machine)

    async def undelay(self, machine: str) -> None:
        """Do nothing, since ``delay`` always refuses under VirtualBox."""


# --- What stands in VirtualBox's way on this host, and the command that puts it right
#
# Sources: VirtualBox's manual, "Host-Only Networking"; its issues 188 and 711 for KVM, which Linux 6.12 and newer let
# take the processor's virtualization for itself.

NETWORK = IPv4Network("192.168.60.0/24")
"""That of examples/virtualbox.toml, which VirtualBox allows unless it is told otherwise."""
OLDEST = (7, 1)
# From here on VirtualBox asks KVM for the processor, which therefore must have it.
WITH_KVM = (7, 2, 10)
DRIVER = Path("/dev/vboxdrv")
ALLOWED = "/etc/vbox/networks.conf"
ALWAYS_ALLOWED = "* 192.168.56.0/21"
HAS_PROCESSOR = "/sys/module/kvm/parameters/enable_virt_at_load"
MODULES = Path("/sys/module")
OPTION = "/etc/modprobe.d/tuchanka-virtualbox.conf"


def host_checks(_: Path) -> tuple[HostCheck, ...]:
    """Check VirtualBox's version and kernel driver, a conflict with KVM, and the permitted host-only networks."""
    version = version_in(attempt_version())
    kvm = any((MODULES / name).exists() for name in ("kvm_intel", "kvm_amd"))
    return (
        of_version(version),
        of_driver(there=DRIVER.exists()),
        of_kvm(version, loaded=kvm, at_load=read(HAS_PROCESSOR).strip()),
        of_networks(read(ALLOWED), NETWORK),
    )


def attempt_version() -> str:
    """Return the output of ``VBoxManage --version``; empty if that fails."""
    try:
        return ask("--version")
    except HostError, MachineError:
        return ""


def version_in(text: str) -> tuple[int, ...]:
    """Return the version in what ``VBoxManage --version`` writes: ``7.2.22_Debianr175245``. Pure."""
    match = re.search(r"^(\d+)\.(\d+)\.(\d+)", text, re.MULTILINE)
    return tuple(map(int, match.groups())) if match else ()


def of_version(version: tuple[int, ...]) -> HostCheck:
    """Check that VirtualBox is new enough; ``version`` is empty if it is not installed."""
    ok = version >= OLDEST
    verdict = ".".join(map(str, version)) or f"there is no {PROGRAM}"
    remedy = "" if ok else "install VirtualBox 7.1 or newer from virtualbox.org; it needs no extension pack"
    return HostCheck("VirtualBox", ok, verdict, "the virtual machines", remedy)


def of_driver(*, there: bool) -> HostCheck:
    """Return the check of VirtualBox's kernel driver; ``there`` says whether its device file exists."""
    verdict = "works" if there else f"there is no {DRIVER}"
    remedy = "" if there else "sudo modprobe vboxdrv, or build it first: sudo /sbin/vboxconfig"
    return HostCheck("VirtualBox's driver", there, verdict, "the virtual machines", remedy)


def of_kvm(version: tuple[int, ...], *, loaded: bool, at_load: str) -> HostCheck:
    """Check that KVM's ``enable_virt_at_load`` suits this VirtualBox; an empty ``at_load`` (old kernel) passes."""
    wanted = "Y" if version >= WITH_KVM else "N"
    if not loaded or at_load in {"", wanted}:
        verdict, remedy = "not in the way", ""
    elif wanted == "N":
        verdict = "KVM has claimed the processor's virtualization extensions"
        remedy = f"echo options kvm enable_virt_at_load=0 | sudo tee {OPTION}; then restart this host"
    else:
        verdict = "KVM is configured to leave the virtualization extensions off, but this VirtualBox needs them on"
        remedy = "remove 'enable_virt_at_load=0' from /etc/modprobe.d and the kernel's command line; then restart"
    return HostCheck("KVM beside VirtualBox", not remedy, verdict, "the virtual machines", remedy)


def of_networks(allowed: str, wanted: IPv4Network) -> HostCheck:
    """Check that ``allowed``, the text of networks.conf or empty for the default range, permits ``wanted``."""
    ranges = [ip_network(word) for word in re.findall(r"\d+\.\d+\.\d+\.\d+/\d+", allowed or ALWAYS_ALLOWED)]
    ok = any(isinstance(network, IPv4Network) and wanted.subnet_of(network) for network in ranges)
    verdict = f"{wanted} is {'allowed' if ok else 'not allowed'}"
    lines = f"* {wanted}" if allowed else f"{ALWAYS_ALLOWED}\\n* {wanted}"
    remedy = "" if ok else f"sudo mkdir -p /etc/vbox; printf '{lines}\\n' | sudo tee -a {ALLOWED}"
    return HostCheck("host-only networks", ok, verdict, "the network of examples/virtualbox.toml", remedy)


LOADER = "systemd-boot-efi"
ADAPTER = "adapter"
"""The file in a lab's folder with the name of its host-only adapter."""


def with_loader(recipe: Recipe) -> Recipe:
    """Return the image recipe plus a kernel and an EFI boot loader, since the VMs boot from their own disks."""
    bootable = with_kernel(recipe)
    return replace(bootable, packages=(*bootable.packages, LOADER))


class VirtualBoxProvider(LabProvider):
    """The machines of one lab, in VirtualBox's group of the lab's name."""

    def __init__(self, folder: Path, topology: Topology, watchdog_s: float) -> None:
        super().__init__(folder, topology, watchdog_s, missing, with_loader)
        self.network = Unbreakable()

    def _disks(self, recipe: Recipe) -> tuple[Path, ...]:
        """Return the raw disks that machines of the image begin with, in the order of their ports."""
        image = root_of(recipe)
        images = disk_images.boot_of(image, self.topology.limits)
        return boot.disk_of(image), images.root, images.data

    async def make_image(self, note: Callable[[str], None]) -> None:
        """Build the images' disks, which needs root, unless they are there."""
        if all(disk.exists() for recipe in self.recipes for disk in self._disks(recipe)):
            return
        if os.geteuid() != 0:
            what = "the machines' image has not been built yet, and building it needs root"
            raise HostError(what, hint="run 'sudo tuchanka image' once, with the same --topology", code="needs-root")
        await super().make_image(note)
        for recipe in self.recipes:
            note("making the machines' disks")
            await disk_images.make_disks(root_of(recipe), DATA, self.topology.limits)
            boot.ensure(root_of(recipe))

    async def prepare(self) -> None:
        """Make the lab's host-only adapter and the templates."""
        self.paths.run.mkdir(parents=True, exist_ok=True, mode=0o700)
        adapter = await self._adapter()
        for recipe in self.recipes:
            memory = self.topology.limits.memory_bytes
            await make_template(self.paths, recipe.name, self._disks(recipe), memory_bytes=memory, adapter=adapter)

    async def _adapter(self) -> str:
        """Return the name of the host-only adapter with the host's lab address; create it if necessary."""
        network = self.topology.network
        existing = adapters(await manage("list", "--long", "hostonlyifs"))
        if str(network.host) in existing:
            return existing[str(network.host)]
        record = self.paths.folder / ADAPTER
        if not (record.exists() and record.read_text() in existing.values()):
            record.write_text(created(await manage("hostonlyif", "create")))
        name = record.read_text()
        mask = f"--netmask={network.subnet.netmask}"
        await manage("hostonlyif", "ipconfig", name, f"--ip={network.host}", mask)
        return name

    async def tidy(self) -> None:
        """Do nothing: a killed command's processes in the VMs end with its SSH connection (``machines.keeper``)."""

    def machine(self, name: str) -> VirtualBoxMachine:
        """Return the machine called ``name``."""
        image, limits = self.image_of(name).parent.name, self.topology.limits
        return VirtualBoxMachine(self.paths, name, self.topology.machine(name).address, image=image, limits=limits)

    def inside(self, argv: Sequence[str]) -> list[str]:
        """Return ``argv`` wrapped to die with its parent; the host reaches the VMs without a namespace."""
        return [*programs.WITH_PARENT, *argv]


def created(answer: str) -> str:
    """Parse the adapter's name from the output of ``hostonlyif create``, or raise ``HostError``. Pure."""
    match = re.search(r"Interface '(\S+)' was successfully created", answer)
    if match is None:
        raise HostError(
            f"VirtualBox could not create a host-only adapter: {answer.strip()}", hint="see 'tuchanka doctor'"
        )
    return match[1]


def traces(folder: Path) -> tuple[str, ...]:
    """Describe what the lab with this state folder has elsewhere on the host: its VMs and runtime directory."""
    paths = LabPaths(folder)
    return f"the virtual machines in VirtualBox's group {group_of(paths)}", str(paths.run)


async def destroy(folder: Path) -> None:
    """Power off and delete a lab's VMs, then its templates, its host-only adapter and its machines' directories."""
    paths = LabPaths(folder)
    known = names(await manage("list", "vms"))
    machines = [name for name in known if name.startswith(f"{paths.label}-")]
    templates = [name for name in known if name.startswith(template_name(paths, ""))]
    for name in machines:
        if (await info(name)).get("VMState") not in OFF:
            await manage("controlvm", name, "poweroff")
    for name in (*machines, *templates):
        await manage("unregistervm", name, "--delete")
    record = folder / ADAPTER
    if record.exists():
        if record.read_text() in adapters(await manage("list", "--long", "hostonlyifs")).values():
            await manage("hostonlyif", "remove", record.read_text())
        record.unlink()
    for directory in (paths.run, folder / "machines"):
        if directory.exists():
            shutil.rmtree(directory)


KIND = Kind(
    make=VirtualBoxProvider,
    missing=missing,
    checks=host_checks,
    findings=lambda topology: (*registry.image_findings(topology), EXPERIMENTAL),
    traces=traces,
    destroy=destroy,
    card=lambda machine: f"MACAddress={colons(mac(machine.address, 1))}",
    needs_root=False,
    sets_clock=True,
    sets_watchdog=True,
    pace=lambda _: 1.0,
)
