"""Makes an archive's directory on one machine equal to that on another, through this computer's connections.

Files are equal if their sizes and modification times are, so a copy resumes, also after ``rsync --archive``. The two
machines need no access to each other, and the files stay encrypted.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tuchanka.base.directories import OWNER
from tuchanka.base.errors import CommandFailed, DeploymentError
from tuchanka.base.sizes import size
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.progress import Note
from tuchanka.machines.providers.machine import Executor
from tuchanka.node.archive.paths import MARKER
from tuchanka.node.postgres.long_work import STILL_S

PROGRAM = Path(__file__).with_name("mirror.pl").read_text(encoding="utf-8")
BATCH_BYTES, BATCH_FILES = 32 << 20, 500
KEPT = "before-move"
"""The directory in an archive that has what was there before a copy began."""
FIND = rf"find . -ignore_readdir_race -mindepth 1 \( -path ./{KEPT} -o -path ./lost+found \) -prune -o"
LIST = f"ls {MARKER} > /dev/null; {FIND} -type f ! -name {MARKER} ! -name .incoming -printf '%s %Ts %P\\n'"
REMOVE = f"""\
xargs -r -d '\\n' rm -f --
{FIND} -type d -print0 | sort -rz | xargs -r0 rmdir --ignore-fail-on-non-empty
"""
LINK = f"mkdir -p {KEPT}; xargs -r -d '\\n' cp -l --parents -t \"$(mktemp -d {KEPT}/$(date +%F).XXXX)\" --; sync -f ."

Listing = Mapping[str, tuple[int, int]]
"""Relative path → the size and the modification time of a file."""


@dataclass(frozen=True, slots=True)
class Folder:
    """An archive's directory on a machine. Only ``user`` works in it."""

    machine: Executor
    path: str
    user: str | None = OWNER

    async def run(self, argv: Sequence[str], stdin: bytes) -> bytes:
        """Return the output of a command, which is not logged."""
        status, output, errors = await self.machine.execute(argv, stdin, self.user, STILL_S)
        if status:
            what = f"the copy of the archive in {self.path}"
            raise CommandFailed(self.machine.name, what, status, errors.decode(errors="replace"))
        return output

    async def run_script(self, script: str, paths: Iterable[str] = ()) -> str:
        """Return the output of a shell script that runs in the directory, and reads a line for each path."""
        lines = "".join(f"{path}\n" for path in paths).encode(errors="surrogateescape")
        output = await self.run(["sh", "-ec", f'cd "$0"\n{script}', self.path], lines)
        return output.decode(errors="surrogateescape")

    async def list_files(self) -> Listing:
        """Return the archive's files."""
        rows = (line.split(" ", 2) for line in (await self.run_script(LIST)).splitlines())
        return {path: (int(length), int(mtime)) for length, mtime, path in rows}


def _rank_file(path: str) -> int:
    """Return 0 for data, 1 for a manifest, which names data, and 2 for an info file, which names manifests."""
    name = path.removesuffix(".copy")
    return 2 if name.endswith(".info") else int(name.endswith("/backup.manifest"))


def select_files(source: Listing, target: Listing) -> Listing:
    """Return the files to copy, each after the files that it names. Pure.

    An info file can be rewritten with the same size within a second, so it is always copied.
    """
    paths = (path for path in source if source[path] != target.get(path) or _rank_file(path) == 2)
    return {path: source[path] for path in sorted(paths, key=lambda path: (_rank_file(path), path))}


def split_batches(files: Listing, most_bytes: int) -> Iterator[bytes]:
    """Yield the requests for mirror.pl, each for at most so many bytes. Pure."""
    lines, total = list[bytes](), 0
    for path, (length, mtime) in files.items():
        for offset in range(0, length or 1, most_bytes):
            piece = min(most_bytes, length - offset)
            if total + piece > most_bytes or len(lines) == BATCH_FILES:
                yield b"".join(lines)
                lines, total = [], 0
            lines.append(f"{offset} {piece} {length} {mtime} {path}\n".encode(errors="surrogateescape"))
            total += piece
    if lines:
        yield b"".join(lines)


async def keep_other_files(target: Folder, wanted: Listing) -> None:
    """Keep hard links to all the target's files in ``KEPT``, if a copy would replace or delete any of them."""
    found = await target.list_files()
    if found.items() - wanted.items():
        await target.run_script(LINK, found)


async def set_aside(target: Folder) -> None:
    """Move the target's files to ``KEPT``."""
    await keep_other_files(target, {})
    await target.run_script(REMOVE, await target.list_files())


async def copy_changes(source: Folder, target: Folder, note: Note, batch_bytes: int = BATCH_BYTES) -> int:
    """Copy what differs now, delete what the source lacks, and return the number of bytes that differed."""
    wanted, found = await together(source.list_files(), target.list_files())
    files = select_files(wanted, found)
    total = sum(length for length, _ in files.values())
    free = int((await target.run_script("df --output=avail -B1 .")).split()[-1])
    if total > free:
        what = f"the archive needs {size(total)} more in {target.path}, but only {size(free)} are free"
        hint = "add disk space, and run apply again"
        raise DeploymentError(what, where=target.machine.name, hint=hint, code="obstacle")
    copied, pieces = 0, b""
    for request in (*split_batches(files, batch_bytes), b""):
        note(f"{size(min(copied, total))} of {size(total)}")
        copied += len(pieces)
        pieces, _ = await together(
            source.run(["perl", "-e", PROGRAM, "read", source.path], request),
            target.run(["perl", "-e", PROGRAM, "write", target.path], pieces),
        )
    await target.run_script(f"{REMOVE}rm -f .incoming; sync -f .", found.keys() - wanted.keys())
    return total


async def verify_copy(source: Folder, target: Folder) -> None:
    """Raise ``DeploymentError`` unless both directories have the same files."""
    wanted, found = await together(source.list_files(), target.list_files())
    if differing := wanted.items() ^ found.items():
        what = f"{source.path}/{min(differing)[0]} has changed during the last pass of the copy"
        hint = "stop the program that writes there, and run apply again"
        raise DeploymentError(what, where=source.machine.name, hint=hint, code="obstacle")
