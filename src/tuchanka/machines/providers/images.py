"""The images that machines are made from: built once, checked each time they are used, and handed on as one file."""

import asyncio
import fcntl
import hashlib
import json
import os
import platform
import shutil
import stat
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import IO, Any

from tuchanka.base.child_environment import make_environment
from tuchanka.base.errors import HostError, ImageError, InputError
from tuchanka.base.files import write_atomically
from tuchanka.base.waiting import wait_until
from tuchanka.machines import programs
from tuchanka.machines.recipe import Recipe
from tuchanka.machines.systems.debian import DEBIAN
from tuchanka.machines.systems.debian_image import mmdebstrap_command

CACHE = Path(os.environ.get("TUCHANKA_IMAGES", "/var/cache/tuchanka/images"))
BUILD_S = 1800.0
ROOM_BYTES = 3 << 30


def root_of(recipe: Recipe, cache: Path = CACHE) -> Path:
    """Return where the image's root file system is, or will be."""
    return cache / recipe.name / "root"


def is_there(recipe: Recipe, cache: Path = CACHE) -> bool:
    """Say whether the image has been built."""
    return (cache / recipe.name / "manifest.json").exists()


def fingerprint(root: Path) -> str:
    """Return a hash over the path, type, mode and size of everything in the image (not of the contents)."""
    digest = hashlib.sha256()
    for folder, folders, files in os.walk(root):
        folders.sort()
        for name in sorted((*folders, *files)):
            path = Path(folder) / name
            found = path.lstat()
            size = found.st_size if stat.S_ISREG(found.st_mode) else 0
            digest.update(f"{path.relative_to(root)}\0{found.st_mode}\0{size}\n".encode())
    return digest.hexdigest()


async def ensure(recipe: Recipe, note: Callable[[str], None], cache: Path = CACHE) -> Path:
    """Return the root of the image, building it if it isn't there.

    ``note`` is told what is going on. Another process that builds the same image is waited for.

    Raises:
        HostError: no room for the image.
        ImageError: the build failed, or the cached image isn't as it was built.
    """
    cache.mkdir(parents=True, exist_ok=True)
    log = cache / f"{recipe.name}.log"
    lock = cache / f"{recipe.name}.lock"
    with await locked(lock, "the end of another process's build of the image", lambda: note(_heading(log))):
        folder = cache / recipe.name
        if is_there(recipe, cache):
            note("checking the cached image")
            await asyncio.to_thread(check, folder)
        else:
            await _build(recipe, folder, note)
    return folder / "root"


def check(folder: Path) -> None:
    """Compare the image with what was written down when it was built.

    Raises:
        ImageError: something is missing, added or of another size.
    """
    hint = f"remove it with 'rm -r {folder}' and run the command again"
    try:
        written = json.loads((folder / "manifest.json").read_text())["fingerprint"]
    except (OSError, ValueError, KeyError, TypeError) as error:
        what = "the cached image has no readable manifest"
        raise ImageError(what, where=str(folder), hint=hint, code="image-damaged") from error
    if written != fingerprint(folder / "root"):
        what = "the cached image is broken: its files have changed"
        raise ImageError(what, where=str(folder), hint=hint, code="image-damaged")


def must_have_room(cache: Path) -> None:
    """Go on only where one more image fits.

    Raises:
        HostError: it doesn't.
    """
    free = shutil.disk_usage(cache).free
    if free < ROOM_BYTES:
        what = f"the image needs {ROOM_BYTES >> 30} GiB, but only {free / (1 << 30):.1f} GiB are free"
        hint = "free disk space, or mount a larger file system there"
        raise HostError(what, where=str(cache), hint=hint, code="no-space")


async def _build(recipe: Recipe, folder: Path, note: Callable[[str], None]) -> None:
    """Build beside the final place and move the whole there as the last step."""
    half = folder.with_name(f"{folder.name}.building")
    for leftover in (half, folder):
        shutil.rmtree(leftover, ignore_errors=True)
    must_have_room(folder.parent)
    half.mkdir()
    log = folder.with_name(f"{folder.name}.log")
    # Mounts and processes of their own: if this process is killed, nothing of the build stays behind.
    isolate = ["unshare", "--mount", "--pid", "--fork", "--kill-child=KILL", "--propagation=slave", "--"]
    # A kernel's package would make an initrd, which isn't needed: see ``disk_images``.
    env, last = make_environment(LC_ALL="C.UTF-8", INITRD="No"), ""

    def read_line(line: str) -> None:
        """Copy the line to the log, pass on a heading, and remember the last error, or else the last line."""
        nonlocal last
        file.write(line + "\n")
        if line.startswith("I: "):
            note(line[3:])
        if line.startswith("E:") or not last.startswith("E:"):
            last = line

    try:
        with log.open("w", buffering=1) as file:  # a process that waits for this one reads it
            status = await _follow(
                [*isolate, *mmdebstrap_command(recipe, str(half / "root"))], env, read_line, BUILD_S
            )
    except TimeoutError as error:
        raise ImageError(f"the build did not finish within {BUILD_S:g} s", where=str(log)) from error
    if status != 0:
        raise ImageError(
            f"mmdebstrap ended with status {status}: {last}",
            where=str(log),
            hint="check that this host can reach a Debian mirror",
        )
    manifest = {"recipe": recipe.name, "packages": recipe.packages, "fingerprint": fingerprint(half / "root")}
    (half / "manifest.json").write_text(json.dumps(manifest, indent=1))
    half.rename(folder)


async def _follow(argv: Sequence[str], env: dict[str, str], read_line: Callable[[str], None], seconds: float) -> int:
    """Run a program, pass on each line of its output, and return its status; ``TimeoutError`` after ``seconds``."""
    process = await asyncio.create_subprocess_exec(
        *(*programs.WITH_PARENT, *argv),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=env,
    )
    try:
        async with asyncio.timeout(seconds):
            assert process.stdout is not None  # noqa: S101 - it was asked for as a pipe
            async for raw in process.stdout:
                read_line(raw.decode(errors="replace").strip())
            return await process.wait()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


def _heading(log: Path) -> str:
    """Return what another process's build is doing."""
    lines = log.read_text(errors="replace").splitlines() if log.exists() else []
    return next((line[3:] for line in reversed(lines) if line.startswith("I: ")), "another process builds it")


async def locked(file: Path, what: str, waiting: Callable[[], None] = lambda: None) -> IO[str]:
    """Open the lock file and wait for its lock, and so for ``what``; closing it, or dying, gives the lock back.

    ``waiting`` is called again and again meanwhile.
    """
    handle = file.open("w")

    async def held() -> bool:
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            waiting()
            return False
        return True

    await wait_until(held, deadline_s=BUILD_S, what=what)
    return handle


# --- What machines are made from: whether it is there, and all of it as one file, to be handed on to others
#
# The file is a compressed tar archive. It begins with a member that says what it is; then come the images' folders as
# they are in the cache.

ABOUT = "tuchanka-image.json"
FORMAT = 1
TAR_S = 1800.0
BLOCK = 512
RECORD = 20 * BLOCK
RECORDS = 1000  # between two reports of how far it is
# File capabilities are such attributes: without them only root could ping.
AS_IT_IS = ("--force-local", "--numeric-owner", "--xattrs", "--xattrs-include=*")
COMPRESSORS = {b"\x28\xb5\x2f\xfd": "zstd", b"\x1f\x8b": "gzip"}
"""How a compressed file begins → the program that reads it."""

Note = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class About:
    """What a file holds: the names of its images, for which processors, and their size in tar's records."""

    images: tuple[str, ...]
    architecture: str
    records: int
    format: int = FORMAT


def all_there(recipes: Sequence[Recipe]) -> bool:
    """Say whether all of them have been built."""
    return all(is_there(one) for one in recipes)


async def save(recipes: Sequence[Recipe], file: Path, note: Note, cache: Path = CACHE) -> tuple[str, ...]:
    """Write the images of the recipes into one file, which appears when it is whole, and return their names.

    What isn't there yet is built.

    Raises:
        HostError: it can't be written.
        ImageError: an image can't be built, or is broken.
    """
    for recipe in recipes:
        await ensure(recipe, note, cache)
    names = tuple(recipe.name for recipe in recipes)
    records = sum([await asyncio.to_thread(_records, cache / name) for name in names])
    program = "zstd -T0" if shutil.which("zstd") else "gzip"
    half = file.with_name(f".{file.name}.half")
    with tempfile.TemporaryDirectory() as folder:
        write_atomically(Path(folder) / ABOUT, json.dumps(asdict(About(names, platform.machine(), records))))
        members = [f"{name}/{part}" for name in names for part in ("manifest.json", "root")]
        try:
            said = await _tar(
                lambda done: note(f"writing {file.name}: {_share(done, records)}"),
                *("--create", f"--use-compress-program={program}", f"--file={half}", *AS_IT_IS),
                *(f"--directory={folder}", ABOUT, f"--directory={cache}", *members),
            )
            if said:
                hint = "check the directory's permissions and free disk space"
                raise HostError(f"can't be written: {said}", where=str(file), hint=hint, code="file-unwritable")
            half.replace(file)
        finally:
            half.unlink(missing_ok=True)
    return names


def _records(folder: Path) -> int:
    """Return how much tar makes of the folder."""
    return sum(BLOCK + (path.lstat().st_size if path.is_file() else 0) for path in folder.rglob("*")) // RECORD


async def look_into(recipes: Sequence[Recipe], file: Path) -> tuple[str, About]:
    """Return the program that unpacks the file, and what it says that it holds: something for these recipes.

    Raises:
        InputError: the file is something else, or has no image for them.
        HostError: the host lacks the program.
    """
    program = _reader(file)
    about = await _about(file, program)
    if not {recipe.name for recipe in recipes} & {*about.images}:
        what = f"contains {', '.join(about.images)}, but this topology needs {', '.join(one.name for one in recipes)}"
        hint = "save the image with this version of tuchanka, for the same --topology"
        raise InputError(what, where=str(file), hint=hint, code="image-mismatch")
    return program, about


async def load(recipes: Sequence[Recipe], file: Path, note: Note, cache: Path = CACHE) -> tuple[str, ...]:
    """Put the images of the recipes that the file has into the cache, and return their names.

    What is there already stays. An image is checked before it counts as there.

    Raises:
        InputError: the file is broken, something else, or has no image for these recipes; nothing has changed.
        HostError: no room, or the host can't unpack it.
    """
    program, about = await look_into(recipes, file)
    fitting = [recipe.name for recipe in recipes if recipe.name in about.images]
    cache.mkdir(parents=True, exist_ok=True)
    with await locked(cache / "load.lock", "the end of another 'tuchanka image load'"):
        half = cache / "loading"
        shutil.rmtree(half, ignore_errors=True)  # of one that was killed
        lacking = [name for name in fitting if not (cache / name / "manifest.json").exists()]
        if lacking:
            must_have_room(cache)
            half.mkdir()
            try:
                said = await _tar(
                    lambda done: note(f"unpacking {file.name}: {_share(done, about.records)}"),
                    *("--extract", f"--use-compress-program={program} -d", f"--file={file}", f"--directory={half}"),
                    *(*AS_IT_IS, "--same-owner", "--preserve-permissions", *lacking),
                )
                note("checking what was unpacked")
                for name in lacking:
                    if said or not await asyncio.to_thread(_whole, half / name):
                        why = said or f"{name} has changed since it was saved"
                        hint = "copy the file again; nothing was loaded"
                        raise InputError(f"is broken: {why}", where=str(file), hint=hint, code="image-damaged")
                for name in lacking:
                    with await locked(cache / f"{name}.lock", "the end of another process's build of the image"):
                        if not (cache / name / "manifest.json").exists():
                            shutil.rmtree(cache / name, ignore_errors=True)
                            (half / name).rename(cache / name)
            finally:
                shutil.rmtree(half, ignore_errors=True)
    return tuple(fitting)


def _whole(folder: Path) -> bool:
    try:
        check(folder)
    except ImageError:
        return False
    return True


def _foreign(file: Path) -> InputError:
    return InputError(
        "is not a tuchanka image", where=str(file), hint="create one with 'tuchanka image save'", code="not-an-image"
    )


def _reader(file: Path) -> str:
    """Return the program that unpacks the file.

    Raises:
        InputError: it can't be read, or is something else.
        HostError: the program is missing.
    """
    try:
        with file.open("rb") as opened:
            begins = opened.read(4)
    except OSError as error:
        what = f"can't be read ({error.strerror})"
        raise InputError(what, where=str(file), hint="specify another file", code="file-unreadable") from error
    program = next((name for mark, name in COMPRESSORS.items() if begins.startswith(mark)), None)
    if program is None:
        raise _foreign(file)
    if shutil.which(program) is None:
        raise HostError(
            f"{program} is needed to unpack it, and is not installed",
            where=str(file),
            hint=f"{DEBIAN.commands.install_by_hand} {program}",
        )
    return program


async def _about(file: Path, program: str) -> About:
    """Read the first member.

    Raises:
        InputError: it isn't one that ``save`` has written, or for other processors.
    """
    command = ["tar", "--extract", "--to-stdout", "--occurrence=1", "--force-local"]
    command += [f"--use-compress-program={program} -d", f"--file={file}", ABOUT]
    done = await programs.run(command, seconds=TAR_S, check=False)
    try:
        said: dict[str, Any] = json.loads(done.stdout)
        about = About(tuple(said["images"]), said["architecture"], said["records"], said["format"])
    except (ValueError, KeyError, TypeError) as error:
        raise _foreign(file) from error
    if about.format != FORMAT:
        what = f"has format version {about.format}, but this tuchanka needs {FORMAT}"
        hint = "save the image with this version of tuchanka"
        raise InputError(what, where=str(file), hint=hint, code="image-mismatch")
    if about.architecture != platform.machine():
        what = f"is for {about.architecture}, and this host is {platform.machine()}"
        hint = "run 'tuchanka image' to build an image for this host"
        raise InputError(what, where=str(file), hint=hint, code="image-mismatch")
    return about


def _share(done: int, all_of_it: int) -> str:
    return f"{min(99, 100 * done // max(all_of_it, 1))} %"


async def _tar(progress: Callable[[int], None], *arguments: str) -> str:
    """Run tar; return what it complained about, empty where it worked. ``progress`` is told the records so far."""
    command = ["tar", f"--checkpoint={RECORDS}", "--checkpoint-action=echo=%u", *arguments]
    complaints: list[str] = []

    def read_line(line: str) -> None:
        line = line.removeprefix("tar: ")
        if line.isdigit():
            progress(int(line))
        elif line:
            complaints.append(line)

    try:
        status = await _follow(command, make_environment(LC_ALL="C"), read_line, TAR_S)
    except TimeoutError as error:
        what = f"tar did not finish packing or unpacking the machine image within {TAR_S:g} s"
        raise HostError(what, hint="check the disk's speed") from error
    return next(iter(complaints), f"tar ended with status {status}") if status else ""
