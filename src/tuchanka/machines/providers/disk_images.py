"""The image as disks for virtual machines: what their kernel starts first, and the file systems below their own."""

import asyncio
import lzma
import os
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from tuchanka.base.errors import ImageError
from tuchanka.base.files import write_atomically
from tuchanka.machines import programs
from tuchanka.topology.machines import Limits

MODULES = ("virtio_blk",)
SEEDED = "/etc/tuchanka-seeded"
"""The file that says that the machine has got what is its own."""
ROOT_DISK, DATA_DISK, SEED_DISK = "/dev/vda", "/dev/vdb", "/dev/vdc"
FIND = f"root={ROOT_DISK} seed={SEED_DISK}"


def strip_comments(script: str) -> str:
    """Remove a script's comment lines, so that editing a comment doesn't force a rebuild of the boot disks."""
    return "".join(line for line in script.splitlines(keepends=True) if not line.startswith("# "))


# The name of VirtualBox's boot disk depends on this text, and only root can build a new disk.
INIT = re.sub(
    r"\$(load|find|seeded)\b",
    r"{\1}",
    strip_comments(Path(__file__).with_name("initrd.sh").read_text(encoding="utf-8")),
)
DIRECTORY, PROGRAM = 0o040755, 0o100755
TRAILER = "TRAILER!!!"


@dataclass(frozen=True, slots=True)
class Entry:
    """A file or folder of the archive, with its type and mode as in ``st_mode``."""

    path: str
    mode: int
    content: bytes = b""


def as_cpio(entries: Iterable[Entry]) -> bytes:
    """Return the entries as a cpio archive; pure.

    Source: the kernel's documentation, driver-api/early-userspace/buffer-format (``newc``).
    """
    packed = bytearray()
    for number, entry in enumerate((*entries, Entry(TRAILER, 0)), start=1):
        name = entry.path.encode() + b"\0"
        fields = (number, entry.mode, 0, 0, 1, 0, len(entry.content), 0, 0, 0, 0, len(name), 0)
        packed += b"070701" + b"".join(b"%08X" % field for field in fields) + name
        packed += bytes(-len(packed) % 4) + entry.content
        packed += bytes(-len(packed) % 4)
    return bytes(packed)


def make_initrd(root: Path, modules: Iterable[str] = MODULES, find: str = FIND) -> bytes:
    """Return the archive for the kernel in the image's root file system.

    ``modules`` are those of the disks. ``find`` is shell that sets ``root`` and ``seed`` to their devices.

    Raises:
        ImageError: the image lacks something.
    """
    needed = _with_needed(_only(root, "usr/lib/modules/*/modules.dep"), modules)
    load = "\n".join(f"busybox insmod /{_name(module)}.ko" for module in needed)
    return as_cpio(
        (
            Entry("bin", DIRECTORY),
            Entry("bin/busybox", PROGRAM, _only(root, "usr/bin/busybox").read_bytes()),
            *(Entry(f"{_name(module)}.ko", PROGRAM, lzma.decompress(module.read_bytes())) for module in needed),
            Entry("init", PROGRAM, INIT.format(load=load, find=find, seeded=SEEDED).encode()),
        )
    )


def _name(module: Path) -> str:
    return module.name.partition(".")[0]


def _with_needed(list_of_all: Path, names: Iterable[str]) -> list[Path]:
    """Return the files of the modules and of those that they need, in the order in which they can be loaded.

    Source: modules.dep(5).
    """
    lines = [line.partition(":") for line in list_of_all.read_text().splitlines()]
    needs = {_name(Path(module)): (module, needed.split()) for module, _, needed in lines}
    found: dict[str, None] = {}
    for name in names:
        if name not in needs:
            raise ImageError(f"the image's kernel has no module {name!r}", where=str(list_of_all))
        module, needed = needs[name]
        found |= dict.fromkeys((*reversed(needed), module))
    return [list_of_all.parent / module for module in found]


def kernel_of(root: Path) -> Path:
    """Return the kernel in the image's root file system.

    Raises:
        ImageError: there is none.
    """
    return _only(root, "boot/vmlinuz-*")


def _only(root: Path, pattern: str) -> Path:
    found = sorted(root.glob(pattern))
    if len(found) != 1:
        raise ImageError(
            f"the image has {len(found)} files that match {pattern!r}, but needs exactly one", where=str(root)
        )
    return found[0]


# --- The file systems that the machines' own layers lie upon, beside the cached image

JOURNAL_MIB = 16  # by default it would be 64, all of which a busy machine comes to use
MKFS_S = 300.0
MIB = 1 << 20


@dataclass(frozen=True, slots=True)
class Boot:
    """What a machine boots from: files that all machines of one image and size share, and none writes to."""

    kernel: Path
    initrd: Path
    root: Path
    data: Path


def boot_of(image: Path, limits: Limits) -> Boot:
    """Return where these files are, or will be; ``image`` is the image's root file system."""
    folder = image.parent / "disks"
    sizes = f"{limits.root_disk_bytes // MIB}-{limits.data_disk_bytes // MIB}"
    return Boot(folder / "vmlinuz", folder / "initrd", folder / f"root-{sizes}.img", folder / f"data-{sizes}.img")


async def make_disks(image: Path, data: str, limits: Limits) -> Boot:
    """Make what isn't there yet; ``data`` is the folder of the machine that is on the second disk.

    Raises:
        HostError: mkfs.ext4 failed.
        ImageError: the image has no kernel.
    """
    boot = boot_of(image, limits)
    boot.root.parent.mkdir(exist_ok=True)
    if not boot.initrd.exists():
        write_atomically(boot.kernel, kernel_of(image).read_bytes())
        write_atomically(boot.initrd, make_initrd(image))
    if not boot.data.exists():
        await _make_disk(boot.data, image / data.lstrip("/"), limits.data_disk_bytes)
    if not boot.root.exists():
        await _make_disk(boot.root, image, await asyncio.to_thread(_size, image) + limits.root_disk_bytes)
    return boot


def _size(folder: Path) -> int:
    """Return how many bytes of disk everything in the folder takes."""
    return sum(path.lstat().st_blocks * 512 for path in folder.rglob("*"))


def _remove_halves(file: Path) -> None:
    """Remove what processes have left that were killed while they made the file; each ends with its PID."""
    for half in file.parent.glob(f"{file.name}.*"):
        if not Path(f"/proc/{half.suffix[1:]}").exists():
            half.unlink(missing_ok=True)


async def _make_disk(file: Path, content: Path, size: int) -> None:
    _remove_halves(file)
    half = file.with_name(f"{file.name}.{os.getpid()}")
    # No blocks are kept for root alone, so that df shows the same for all users.
    options: Sequence[str] = (
        *("-q", "-F", "-m", "0", "-J", f"size={JOURNAL_MIB}"),
        *("-E", "assume_storage_prezeroed=1,root_owner=0:0", "-d", str(content)),
    )
    command = [*programs.WITH_PARENT, "mkfs.ext4", *options, str(half), f"{size // 1024}k"]
    path = f"{os.environ['PATH']}:/usr/sbin:/sbin"
    try:
        await programs.run(command, seconds=MKFS_S, env={"PATH": path}, where=str(file))
        half.rename(file)
    finally:
        half.unlink(missing_ok=True)
