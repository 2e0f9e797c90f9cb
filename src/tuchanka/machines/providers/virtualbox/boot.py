"""The disk that a machine of VirtualBox boots from: the firmware starts systemd-boot there, and that the kernel."""

import hashlib
import os
import struct
from pathlib import Path

from tuchanka.base.errors import ImageError
from tuchanka.machines import programs
from tuchanka.machines.providers import disk_images

MIB = 1 << 20
SIZE = 64 * MIB
START = MIB
SECTOR = 512
ESP = 0xEF  # the type of an EFI system partition
LOADER = "usr/lib/systemd/boot/efi/systemd-bootx64.efi"
"""Of Debian's systemd-boot-efi."""
MODULES = ("ahci", "sd_mod")
FIND = disk_images.strip_comments(Path(__file__).with_name("find_disks.sh").read_text(encoding="utf-8")).rstrip()
# A host that is busy, or emulates, may take minutes to find the data disk.
COMMAND_LINE = "rw console=tty0 console=ttyS0 net.ifnames=0 quiet systemd.default_device_timeout_sec=300"
MTOOLS_S = 60


def ensure(image: Path) -> Path:
    """Return the disk for the image with this root file system, as a raw file; make it, if it isn't there.

    Raises:
        HostError: mtools are missing, or failed.
        ImageError: the image lacks the kernel or the loader.
    """
    disk = disk_of(image)
    if not disk.exists():
        loader = image / LOADER
        if not loader.exists():
            raise ImageError(f"the image has no {LOADER}", where=str(image))
        disk.parent.mkdir(exist_ok=True)
        half = disk.with_name(f"{disk.name}.{os.getpid()}")
        try:
            _fill(half, image)
            half.rename(disk)
        finally:
            half.unlink(missing_ok=True)
    return disk


def disk_of(image: Path) -> Path:
    """Return where the disk is, or will be; it is made anew when anything here has changed."""
    ours = "\n".join((COMMAND_LINE, *MODULES, FIND, disk_images.INIT))
    return image.parent / "disks" / f"boot-{hashlib.sha256(ours.encode()).hexdigest()[:8]}.img"


def partition_table() -> bytes:
    """Return the first sector of the disk: one partition, to its end. Pure.

    Source: the UEFI specification, 5.2.1 (legacy MBR).
    """
    first, count = START // SECTOR, (SIZE - START) // SECTOR
    entry = struct.pack("<B3sB3sII", 0, b"\xfe\xff\xff", ESP, b"\xfe\xff\xff", first, count)
    return bytes(446) + entry + bytes(3 * 16) + b"\x55\xaa"


def _fill(file: Path, image: Path) -> None:
    with file.open("wb") as disk:
        disk.write(partition_table())
        disk.truncate(SIZE)
    contents = {
        "EFI/BOOT/BOOTX64.EFI": (image / LOADER).read_bytes(),
        "loader/loader.conf": b"timeout 0\n",
        "loader/entries/tuchanka.conf": f"linux /vmlinuz\ninitrd /initrd\noptions {COMMAND_LINE}\n".encode(),
        "vmlinuz": disk_images.kernel_of(image).read_bytes(),
        "initrd": disk_images.make_initrd(image, MODULES, FIND),
    }
    partition = f"{file}@@{START}"
    _mtools("mformat", "-i", partition, "-F", "-v", "ESP", "::")
    folders = {str(parent) for path in contents for parent in Path(path).parents if str(parent) != "."}
    _mtools("mmd", "-i", partition, *(f"::/{folder}" for folder in sorted(folders)))
    for path, content in contents.items():
        _mtools("mcopy", "-i", partition, "-", f"::/{path}", stdin=content)


def _mtools(*command: str, stdin: bytes = b"") -> None:
    programs.run_now(command, stdin=stdin, seconds=MTOOLS_S, hint="check that the package mtools is installed")
