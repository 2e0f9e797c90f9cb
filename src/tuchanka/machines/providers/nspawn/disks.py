"""The disks of a machine: file systems of a fixed size in sparse files, so that a full one is full for it alone.

A machine has two, one for its root and one for PostgreSQL's data, and each is an overlay: a folder of the image, the
frozen layers, and the layer that is written to. A layer is one file with an ext4 file system; ``layers`` says which
there are. They are mounted by the machine's supervisor, in its own mount namespace: when that is gone, the kernel
takes the mounts and the loop devices away.
"""

import asyncio
import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tuchanka.base.errors import DeadlineExceeded, HostError
from tuchanka.base.files import File, find_paths, write_atomically
from tuchanka.base.waiting import wait_until
from tuchanka.machines import programs
from tuchanka.machines.providers import linux
from tuchanka.machines.providers.paths import DATA
from tuchanka.topology.machines import Limits

JOURNAL_MIB = 16  # by default it would be 64, all of which a busy machine comes to use
MKFS_S = 60.0
MOUNT_S = 30.0
RELEASE_S = 30.0
PATIENCE_S = 3.0  # then something has to be done about the release
PATH = "/usr/local/sbin:/usr/sbin:/sbin:/usr/local/bin:/usr/bin:/bin"
LOOPS = Path("/sys/block")


@dataclass(frozen=True, slots=True)
class Disk:
    """One disk: its name, its size in bytes, and the folder of the image that is below its layers."""

    name: str
    size: int
    base: Path

    @property
    def file(self) -> str:
        """What the disk's file is called in each layer."""
        return f"{self.name}.img"


def disks(base: Path, limits: Limits) -> tuple[Disk, Disk]:
    """Return the two disks of every machine; ``base`` is the image's root."""
    return (
        Disk("root", limits.root_disk_bytes, base),
        Disk("data", limits.data_disk_bytes, base / DATA.lstrip("/")),
    )


def make(disk: Disk, folder: Path, seed: Mapping[str, File] | None = None) -> None:
    """Make the disk's file in the folder, with no more than the seed (path → content) on it.

    It takes no room before something is written.

    Raises:
        HostError: mkfs.ext4 failed.
    """
    born_with = folder / disk.name
    for name in ("upper", "work"):
        (born_with / name).mkdir(parents=True)
    _take_after(born_with / "upper", disk.base)
    for path, content in (seed or {}).items():
        _write(born_with / "upper", disk.base, Path(path).relative_to("/"), content)
    file = folder / disk.file
    with file.open("wb") as sparse:
        sparse.truncate(disk.size)
    # No blocks are kept for root alone, so that df shows the same for all users.
    options = ["-q", "-m", "0", "-J", f"size={JOURNAL_MIB}", "-E", "assume_storage_prezeroed=1", "-d", str(born_with)]
    _run(["mkfs.ext4", *options, str(file)], MKFS_S)
    shutil.rmtree(born_with)


def _take_after(made: Path, found: Path) -> None:
    """Give a folder the owner and mode of the image's: in an overlay those of the highest layer count."""
    shutil.copymode(found, made)
    owner = found.stat()
    os.chown(made, owner.st_uid, owner.st_gid)


def _write(upper: Path, base: Path, path: Path, file: File) -> None:
    """Write a file of root's into a layer, and the folders that it is in."""
    if (file.owner, file.group) != ("root", "root"):
        raise ValueError(f"{path} isn't root's")  # the image's other users may be none of this host's
    for folder in reversed(path.parents[:-1]):
        if not (upper / folder).exists():
            (upper / folder).mkdir()
            _take_after(upper / folder, base / folder if (base / folder).exists() else base)
    write_atomically(upper / path, file.content, mode=file.mode)


def make_layer(disks: Iterable[Disk], folder: Path, seed: Mapping[str, File] | None = None) -> None:
    """Make the files of all disks in a new layer's folder; the root's has the seed, the others are empty."""
    for disk in disks:
        make(disk, folder, seed if disk.name == "root" else None)


def chains(disks: Iterable[Disk], layers: Sequence[Path]) -> dict[str, list[str]]:
    """Return what ``mount`` needs: for each disk its folder of the image, then its files, the oldest first."""
    return {disk.name: [str(disk.base), *(str(layer / disk.file) for layer in layers)] for disk in disks}


def mount(disks: Mapping[str, Sequence[str]], mounts: Path) -> None:
    """Mount every disk at ``MOUNTS/NAME``; to be called in a mount namespace of the caller's own.

    ``disks`` has for each disk its lowest folder, then its files from the oldest layer to the one to write to.

    Raises:
        HostError: a file can't be mounted.
    """
    mounts.mkdir(exist_ok=True)
    linux.mount_tmpfs(mounts)
    for name, chain in disks.items():
        for number, file in enumerate(chain[1:-1]):
            _mount_layer(file, mounts / f"{name}.{number}", "ro")
        _mount_writable(mounts, name, chain)


def _mount_layer(file: str, target: Path, option: str) -> None:
    target.mkdir(exist_ok=True)
    _run(["mount", "-t", "ext4", "-o", f"loop,{option}", file, str(target)], MOUNT_S)


def _mount_writable(mounts: Path, name: str, chain: Sequence[str]) -> None:
    """Mount a disk's highest layer, and the overlay of all its layers."""
    base, *frozen, file = chain
    top = written(mounts, name, chain)
    _mount_layer(file, top, "discard")  # what the machine deletes is given back to the host
    lower = ":".join((*(f"{mounts}/{name}.{number}/upper" for number in reversed(range(len(frozen)))), base))
    (mounts / name).mkdir(exist_ok=True)
    linux.mount_overlay(mounts / name, f"lowerdir={lower},upperdir={top}/upper,workdir={top}/work")


def discard_unsynced(disks: Mapping[str, Sequence[str]], mounts: Path) -> None:
    """Lose the writes that have not reached the disks, as a power cut does. The disks then need ``remount``.

    Raises:
        HostError: no loop device holds a disk's file.
        OSError: something else is mounted in a disk's place, or the kernel refuses.
    """
    for name, chain in disks.items():
        linux.abort_filesystem(written(mounts, name, chain), device_of(Path(chain[-1])))


async def remount(disks: Mapping[str, Sequence[str]], mounts: Path) -> None:
    """Mount the disks again. This writes the cache after a shutdown, and replays the journal after a power cut.

    Raises:
        DeadlineExceeded: something still uses a disk.
        HostError: a file can't be mounted.
    """
    for name, chain in disks.items():
        for target in (mounts / name, written(mounts, name, chain)):
            await asyncio.to_thread(linux.unmount, target)
    for folder in {Path(chain[-1]).parent for chain in disks.values()}:
        await released(folder)  # or mount would return the file system that was stopped
    for name, chain in disks.items():
        await asyncio.to_thread(_mount_writable, mounts, name, chain)


async def replay_journals(layer: Path) -> None:
    """Recover a layer's file systems from a power cut. A frozen layer is read-only, and could not be recovered.

    Raises:
        HostError: a file can't be mounted.
    """
    script = 'mount -t ext4 -o loop "$2" "$1" && umount "$1"'
    for file in layer.glob("*.img"):
        command = ["unshare", "--mount", "sh", "-c", script, "replay", str(layer), str(file)]
        await asyncio.to_thread(_run, command, MOUNT_S)
    await released(layer)


def written(mounts: Path, name: str, files: Sequence[str]) -> Path:
    """Return where the layer of a disk that is written to is mounted; ``files`` is what ``mount`` got for it."""
    return mounts / f"{name}.{len(files) - 2}"


def _run(argv: list[str], timeout: float) -> None:
    programs.run_now(argv, seconds=timeout, env={"PATH": PATH}, where=argv[-1])


def in_use(folder: Path, loops: Path = LOOPS) -> list[str]:
    """Return the loop devices that still hold a file below the folder, by that file's name when they got it."""
    found, real = [], folder.resolve()
    for backing in find_paths(loops, "loop*/loop/backing_file"):
        with contextlib.suppress(OSError):  # the device has just let go of it
            if backing.read_text().startswith(f"{real}/"):
                found.append(backing.parent.parent.name)
    return found


def device_of(file: Path, loops: Path = LOOPS) -> str:
    """Return the numbers (``MAJOR:MINOR``) of the loop device that holds a file.

    Raises:
        HostError: none does.
    """
    for name in in_use(file.parent, loops):
        if (loops / name / "loop/backing_file").read_text().strip() == str(file.resolve()):
            return (loops / name / "dev").read_text().strip()
    raise HostError("is not the disk of a running machine", where=str(file), hint="power the machine on")


async def released(folder: Path) -> None:
    """Wait until the kernel has let go of every file below the folder (30 s).

    It unmounts what a dead supervisor had mounted, and writes it back, only after that one's end. A file system that
    was frozen by then it keeps until the host is restarted: such a one is mounted once more, and thawed.

    Raises:
        DeadlineExceeded: something still holds one.
    """

    async def free() -> bool:
        return not in_use(folder)

    with contextlib.suppress(DeadlineExceeded):
        await wait_until(free, deadline_s=PATIENCE_S, interval_s=0.02, what="the release of the disks")
        return
    thaw_abandoned(folder)
    await wait_until(
        free,
        deadline_s=RELEASE_S,
        interval_s=0.02,
        what=f"the release of the disks in {folder}",
        hint="end the process outside the lab that has a machine's file open, and repeat the command",
    )


def thaw_abandoned(folder: Path) -> None:
    """Thaw the file systems in files below the folder that a dead supervisor has left frozen."""
    script = 'mount -t ext4 "$1" "$2" && fsfreeze --unfreeze "$2"; umount "$2"'
    for device in in_use(folder):
        with tempfile.TemporaryDirectory(prefix="tuchanka-thaw.") as place:
            command = ["unshare", "--mount", "sh", "-c", script, "thaw", f"/dev/{device}", place]
            with contextlib.suppress(HostError):  # released meanwhile, or not frozen: who waits for it says the rest
                _run(command, MOUNT_S)
