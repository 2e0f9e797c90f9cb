"""The libvirt provider: a lab of virtual machines on this host, and what it needs of the host."""

import os
import platform
from collections.abc import Callable
from pathlib import Path

from tuchanka.base.errors import HostError
from tuchanka.machines.base import Latency, Missing, SlowSystemDisk, Stall
from tuchanka.machines.providers import bridge, cgroups, disk_images, host, registry
from tuchanka.machines.providers.guest import NO_SLOWING, GuestTraffic
from tuchanka.machines.providers.host import HostCheck, of_cgroups, of_kernel, read, try_links
from tuchanka.machines.providers.images import root_of
from tuchanka.machines.providers.libvirt import domain, hypervisor
from tuchanka.machines.providers.libvirt.domain import lab_mac
from tuchanka.machines.providers.libvirt.fence_login import start_fence_login
from tuchanka.machines.providers.libvirt.machine import NO_STALL, LibvirtMachine
from tuchanka.machines.providers.paths import DATA, LabPaths
from tuchanka.machines.providers.provider import LabProvider, remove, traces
from tuchanka.machines.providers.registry import Kind
from tuchanka.machines.systems.debian_image import with_kernel
from tuchanka.topology.failover import HYPERVISOR_AGENT
from tuchanka.topology.machines import Accelerator
from tuchanka.topology.types import Topology

DEVICE = Path("/dev/kvm")
MODULES = Path("/sys/module")
# There are others, which run only kernels that were made for them.
FOR_ANY_KERNEL = ("kvm_intel", "kvm_amd")
EMULATED_PACE = 4.0
"""How many times as long a program takes there; twice what it takes with a processor of its own."""


def why_not_kvm(device: Path = DEVICE, modules: Path = MODULES) -> str:
    """Return what stands in the way of KVM; empty where nothing does."""
    if not device.exists():
        return f"there is no {device}"
    if not os.access(device, os.R_OK | os.W_OK):
        return f"{device} can't be opened"
    if not any((modules / name).exists() for name in FOR_ANY_KERNEL):
        return f"{device} belongs to neither {' nor '.join(FOR_ANY_KERNEL)}"
    return ""


def uses_kvm(asked: Accelerator) -> bool:
    """Say whether machines get KVM, given the configured accelerator: ``kvm``, ``tcg`` (emulation) or ``auto``.

    Raises:
        HostError: it was asked for, and isn't there.
    """
    if asked == "tcg":
        return False
    why = why_not_kvm()
    if asked == "kvm" and why:
        raise HostError(f"KVM is not available: {why}", hint='set accelerator = "auto" in [libvirt]', code="no-kvm")
    return not why


# --- What virtual machines need of this host

MACHINE = "x86_64"
TUN = Path("/dev/net/tun")
IPV6 = Path("/proc/net/if_inet6")


def host_checks(_: Path) -> tuple[HostCheck, ...]:
    """Return the checks of this host's processor and kernel for virtual machines; without root, some are omitted."""
    tried = (of_kernel("bridge and veth", try_links(), "the lab's networks", "-a bridge veth"),)
    return (
        of_processor(platform.machine()),
        of_accelerator(why_not_kvm()),
        of_kernel("IPv6", "" if IPV6.exists() else "switched off", "commands to the machines"),
        of_kernel("tun", "" if TUN.exists() else f"there is no {TUN}", "the machines' network cards", "tun"),
        *(tried if os.geteuid() == 0 else ()),
        of_cgroups(read("/proc/self/mountinfo"), read("/sys/fs/cgroup/cgroup.controllers")),
    )


def of_processor(machine: str) -> HostCheck:
    """Return the host check that the processor architecture ``machine``, as in ``uname -m``, is supported."""
    ok = machine == MACHINE
    remedy = "" if ok else f"use a host with an {MACHINE} processor, or the provider nspawn"
    return HostCheck("processor", ok, machine, "the virtual machines", remedy)


def of_accelerator(why_not: str) -> HostCheck:
    """Return the host check of KVM; ``why_not`` is its obstacle, or empty. It always passes, as QEMU can emulate."""
    found = f"not usable: {why_not}; machines are emulated, and several times slower" if why_not else "works"
    return HostCheck("KVM", ok=True, found=found, needed_for="virtual machines at full speed")


# --- Which capabilities this host can't give virtual machines, and why


def missing() -> Missing:
    """Return each lab capability (a protocol class) that virtual machines lack on this host → the reason.

    Network delays are always available, because the guests' own kernels make them; see ``guest.GuestTraffic``.
    """
    return {
        Stall: NO_STALL,
        SlowSystemDisk: NO_SLOWING,
        **{capability: why for capability, why in host.missing().items() if capability is not Latency},
    }


class LibvirtProvider(LabProvider):
    """The machines of one lab, and their libvirt."""

    def __init__(self, folder: Path, topology: Topology, watchdog_s: float) -> None:
        super().__init__(folder, topology, watchdog_s, missing, with_kernel)
        self.kvm = uses_kvm(topology.libvirt.accelerator)
        self.network = GuestTraffic(self.paths.namespace_file, self.machine, bridge.find_routed_addresses(topology))

    async def make_image(self, note: Callable[[str], None]) -> None:
        """Build the base images that the lab needs, and the disks and kernels that are made of them."""
        await super().make_image(note)
        for recipe in self.recipes:
            note("making the machines' disks")
            await disk_images.make_disks(root_of(recipe), DATA, self.topology.limits)

    async def start_hypervisor(self) -> None:
        """Make the bridge for commands, and start the lab's libvirt, with the logins for ``fence_virsh``."""
        await bridge.make_bridge(self.paths.namespace, domain.MANAGEMENT_BRIDGE)
        await hypervisor.ensure(self.paths)
        devices = (device for cluster in self.topology.clusters for device in cluster.fencing.devices)
        if nodes := [device.node for device in devices if device.bmc and device.agent == HYPERVISOR_AGENT]:
            await start_fence_login(self.paths, str(self.topology.network.host), nodes, self._enter("sshd"))

    async def tidy(self) -> None:
        """Start the lab's libvirt again, if it was killed and machines run on without it.

        What a killed command has left running in them ends with its connection: see ``machines.keeper``.
        """
        if any([await self.machine(machine.name).power_state() == "on" for machine in self.topology.machines]):
            await hypervisor.ensure(self.paths)

    def machine(self, name: str) -> LibvirtMachine:
        """Return the machine called ``name``."""
        return LibvirtMachine(
            self.paths,
            name,
            self.topology.machine(name).address,
            boot=disk_images.boot_of(self.image_of(name), self.topology.limits),
            limits=self.topology.limits,
            kvm=self.kvm,
            has_bmc=self.has_bmc(name),
        )


async def destroy(folder: Path) -> None:
    """Kill the lab's libvirt with its machines, then remove its network, control groups and disks."""
    paths = LabPaths(folder)
    await cgroups.kill(paths.group)
    await remove(paths)


KIND = Kind(
    make=LibvirtProvider,
    missing=missing,
    checks=host_checks,
    findings=registry.image_findings,
    traces=traces,
    destroy=destroy,
    card=lambda machine: f"MACAddress={lab_mac(machine.address)}",
    needs_root=True,
    sets_clock=True,
    sets_watchdog=True,
    pace=lambda topology: 1.0 if uses_kvm(topology.libvirt.accelerator) else EMULATED_PACE,
)
