"""Virtual machines as bare servers: q35 with Debian's standard kernel, and the chipset's TCO watchdog alone."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from tuchanka.base.files import File, write_atomically
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.secrets import client_config
from tuchanka.machines.base import make_ready
from tuchanka.machines.providers import disk_images, guest, images
from tuchanka.machines.providers.libvirt.machine import LibvirtMachine
from tuchanka.machines.providers.libvirt.provider import LibvirtProvider
from tuchanka.manage.install import machines
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

CLOUD_KERNEL, STANDARD_KERNEL = "linux-image-cloud-amd64", "linux-image-amd64"
"""Only the standard kernel has iTCO_wdt."""
BOOT_MODULES = ("virtio_blk", "crc32c_generic", "ext4")
MAY_RESET = """\
  <commandline xmlns="http://libvirt.org/schemas/domain/qemu/1.0">
    <arg value="-global"/>
    <arg value="ICH9-LPC.noreboot=false"/>
  </commandline>
"""
"""The default from QEMU 8.0 and libvirt 9.1 on."""


async def make_provider(folder: Path, topology: Topology) -> LibvirtProvider:
    """Return the provider of such machines, with their image built."""
    provider = LibvirtProvider(folder, topology, 5)
    packages = (STANDARD_KERNEL if name == CLOUD_KERNEL else name for name in provider.recipe.packages)
    provider.recipe = replace(provider.recipe, packages=tuple(packages))
    root = await images.ensure(provider.recipe, lambda _: None)
    boot = disk_images.boot_of(root, topology.limits)
    if not boot.initrd.exists():
        boot.initrd.parent.mkdir(exist_ok=True)
        write_atomically(boot.kernel, disk_images.kernel_of(root).read_bytes())
        write_atomically(boot.initrd, disk_images.make_initrd(root, BOOT_MODULES))
    await provider.make_image(lambda _: None)
    return provider


class TcoMachine(LibvirtMachine):
    """Loads the drivers of the chipset's watchdog in place of the i6300ESB's, whose card then stays unused."""

    boot_s = 300.0

    async def seed(self, files: Mapping[str, File]) -> None:
        modules = (*(name for name in guest.MODULES if name != "i6300esb"), "lpc_ich", "iTCO_wdt")
        own = {"/etc/modules-load.d/tuchanka.conf": File("".join(f"{name}\n" for name in modules))}
        await super().seed({**files, **own, "/etc/modprobe.d/no-card.conf": File("blacklist i6300esb\n")})

    def _prepare(self) -> Path:
        described = super()._prepare()
        described.write_text(described.read_text().replace("</domain>", f"{MAY_RESET}</domain>"))
        return described


async def boot_servers(folder: Path, text: str) -> tuple[Lab, Path]:
    """Boot the machines of a lab's topology with no cluster on them; return them, and an ssh_config."""
    topology, state = parse(text, "servers"), StateFolder(folder)
    state.create(text, topology.provider)
    provider = await make_provider(folder, topology)
    lab = Lab(state, topology, provider)
    await provider.prepare()

    async def boot(name: str) -> None:
        usual = provider.machine(name)
        machine = TcoMachine(
            usual.lab, name, usual.address, boot=usual.boot, limits=usual.limits, kvm=usual.kvm, has_bmc=False
        )
        await machines.create(lab, machine, lambda _: None)
        await make_ready(machine)
        await machine.disconnect()

    await together(*(boot(machine.name) for machine in topology.machines))
    config = folder / "servers_ssh_config"
    config.write_text(f"{client_config(state, topology, lab.inside([]))}Host *\n    ConnectTimeout 60\n")
    return lab, config
