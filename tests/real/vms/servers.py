"""Virtual machines as bare servers: q35 with Debian's standard kernel, and the chipset's TCO watchdog alone."""

from dataclasses import replace
from pathlib import Path

from tuchanka.files import write_atomically
from tuchanka.providers import disk_images, images
from tuchanka.providers.libvirt.provider import LibvirtProvider
from tuchanka.topology.types import Topology

CLOUD_KERNEL, STANDARD_KERNEL = "linux-image-cloud-amd64", "linux-image-amd64"
"""Only the standard kernel has iTCO_wdt."""
BOOT_MODULES = ("virtio_blk", "crc32c_generic", "ext4")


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
