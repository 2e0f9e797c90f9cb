import asyncio
import lzma
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.patience import HANGS_S
from tuchanka.base.errors import ImageError
from tuchanka.machines.providers import disk_images
from tuchanka.machines.providers.disk_images import (
    DIRECTORY,
    PROGRAM,
    TRAILER,
    Entry,
    as_cpio,
    kernel_of,
    make_initrd,
)
from tuchanka.topology.load import load

NAMES = st.from_regex(r"[a-z][a-z0-9._-]{0,30}", fullmatch=True)


def image(root: Path, *, kernels: int = 1) -> Path:
    """Make what an image has for its initrd."""
    module = root / "usr/lib/modules/6.1/kernel/virtio_blk.ko.xz"
    module.parent.mkdir(parents=True)
    module.write_bytes(lzma.compress(b"a driver"))
    (root / "usr/lib/modules/6.1/modules.dep").write_text("kernel/virtio_blk.ko.xz:\n")
    (root / "usr/bin").mkdir()
    (root / "usr/bin/busybox").write_bytes(b"a shell")
    (root / "boot").mkdir()
    for number in range(kernels):
        (root / f"boot/vmlinuz-{number}").touch()
    return root


def unpacked(packed: bytes) -> dict[str, tuple[int, bytes]]:
    """Read the archive as the kernel does: every header and every content begins at a multiple of four."""
    found, at = {}, 0
    while True:
        fields = [int(packed[at + 6 + 8 * n : at + 14 + 8 * n], 16) for n in range(13)]
        assert packed[at : at + 6] == b"070701"
        begin = at + 110
        name = packed[begin : begin + fields[11] - 1].decode()
        content = (begin + fields[11] + 3) // 4 * 4
        if name == TRAILER:
            return found
        found[name] = (fields[1], packed[content : content + fields[6]])
        at = (content + fields[6] + 3) // 4 * 4


@given(st.dictionaries(NAMES, st.binary(max_size=100)))
def test_what_is_packed_is_what_the_kernel_unpacks(files: dict[str, bytes]):
    entries = [Entry(name, PROGRAM, content) for name, content in files.items()]
    assert unpacked(as_cpio(entries)) == {name: (PROGRAM, content) for name, content in files.items()}


def test_it_has_a_shell_a_driver_and_a_script_that_the_shell_understands(tmp_path: Path):
    found = unpacked(make_initrd(image(tmp_path)))
    assert found["bin"] == (DIRECTORY, b"")
    assert found["bin/busybox"] == (PROGRAM, b"a shell")
    assert found["virtio_blk.ko"] == (PROGRAM, b"a driver")
    subprocess.run(["sh", "-n"], input=found["init"][1], check=True, timeout=HANGS_S)


@pytest.mark.parametrize("kernels", [0, 2])
def test_an_image_has_exactly_one_kernel(tmp_path: Path, kernels: int):
    with pytest.raises(ImageError, match=f"the image has {kernels} files that match 'boot/vmlinuz-"):
        kernel_of(image(tmp_path, kernels=kernels))


NEEDED = "drivers/ata/ahci.ko.xz: drivers/ata/libahci.ko.xz drivers/ata/libata.ko.xz drivers/scsi_mod.ko.xz"


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """An image's root with as much as the archive needs."""
    modules = tmp_path / "usr/lib/modules/6.12"
    lines = [NEEDED, "drivers/sd_mod.ko.xz: drivers/scsi_mod.ko.xz", "drivers/virtio_blk.ko.xz:"]
    for line in lines:
        for name in line.replace(":", "").split():
            file = modules / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(lzma.compress(f"<{file.name}>".encode()))
    (modules / "modules.dep").write_text("\n".join(lines))
    (tmp_path / "usr/bin").mkdir()
    (tmp_path / "usr/bin/busybox").write_bytes(b"busybox")
    return tmp_path


def test_modules_are_loaded_after_those_that_they_need(root: Path) -> None:
    text = make_initrd(root, ("ahci", "sd_mod"), "root=/dev/sdb seed=/dev/sdd").decode()
    loaded = [line.split("/")[-1] for line in text.splitlines() if line.startswith("busybox insmod")]
    assert loaded == ["scsi_mod.ko", "libata.ko", "libahci.ko", "ahci.ko", "sd_mod.ko"]
    assert all(f"<{name}.xz>" in text for name in loaded)
    assert "\nroot=/dev/sdb seed=/dev/sdd\n" in text


def test_a_module_that_the_kernel_lacks_is_named(root: Path) -> None:
    assert "busybox insmod /virtio_blk.ko" in make_initrd(root).decode()
    with pytest.raises(ImageError, match="no module 'nvme'"):
        make_initrd(root, ("nvme",))


SMALL = replace(load(None).limits, root_disk_bytes=64 << 20, data_disk_bytes=64 << 20)
# More than any process has (proc(5), pid_max).
DEAD = 1 << 23


def test_the_disks_hold_the_image_and_are_made_once(tmp_path: Path):
    root = image(tmp_path / "root")
    (root / "data").mkdir()
    (root / "data" / "kept").write_text("kept")
    boot = disk_images.boot_of(root, SMALL)
    boot.root.parent.mkdir()
    half = boot.root.with_name(f"{boot.root.name}.{DEAD}")
    half.touch()
    assert asyncio.run(disk_images.make_disks(root, "/data", SMALL)) == boot
    assert boot.data.stat().st_size == SMALL.data_disk_bytes
    assert boot.root.stat().st_size > SMALL.root_disk_bytes
    listed = subprocess.run(
        ["debugfs", "-R", "ls -p /", str(boot.data)], capture_output=True, text=True, check=True, timeout=HANGS_S
    )
    assert "/kept/" in listed.stdout
    made = [file.stat().st_mtime_ns for file in (boot.kernel, boot.initrd, boot.root, boot.data)]
    asyncio.run(disk_images.make_disks(root, "/data", SMALL))
    assert [file.stat().st_mtime_ns for file in (boot.kernel, boot.initrd, boot.root, boot.data)] == made
    assert sorted(boot.root.parent.iterdir()) == sorted((boot.kernel, boot.initrd, boot.root, boot.data))
