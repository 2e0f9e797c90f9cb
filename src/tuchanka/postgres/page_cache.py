"""Lists the cached blocks of a data directory, or reads such a list into the page cache. It runs on a node by itself.

    page_cache.py list DATA < buffers      buffers: lines of DATABASE|FILENODE|FORK|BLOCK, from pg_buffercache
    page_cache.py read DATA SECONDS < list

A line of the list has a file's path in the data directory and a bitmap of its blocks in hexadecimal. The blocks in
shared buffers come first, and then those in the page cache. A physical standby has the same paths as its primary.
"""

import ctypes
import glob
import mmap
import os
import re
import sys
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

BLOCK = 8192
SEGMENT_BLOCKS = 131072
FORKS = ("", "_fsm", "_vm", "_init")
RUN = re.compile(r"1(?:0{0,7}1){0,31}")
"""Blocks that are read in one request: a short gap costs less than another request."""
AS_DIGITS = bytes(ord("0") + (byte & 1) for byte in range(256))
MEMORY_SHARE = 0.8
"""Prewarming reads at most this share of the standby's available memory."""

LIBC = ctypes.CDLL(None)
LIBC.mmap.restype = ctypes.c_void_p


def find_relation_files(data: Path) -> Iterator[Path]:
    """Yield the files of tables and indexes, in all tablespaces."""
    for pattern in ("base/*/[0-9]*", "pg_tblspc/*/*/*/[0-9]*"):
        # Path.glob raises if a database is dropped under it.
        yield from map(Path, glob.iglob(f"{glob.escape(str(data))}/{pattern}"))  # noqa: PTH207


def find_cached_blocks(descriptor: int) -> int:
    """Return a bitmap of the file's blocks that are in the page cache, without reading any; see mincore(2)."""
    size = os.fstat(descriptor).st_size
    if not size:
        return 0
    pages = ctypes.create_string_buffer(-(-size // mmap.PAGESIZE))
    # The module mmap gives an address only for a writable mapping, which would count against the commit limit.
    length = ctypes.c_size_t(size)
    address = ctypes.c_void_p(LIBC.mmap(None, length, mmap.PROT_READ, mmap.MAP_SHARED, descriptor, ctypes.c_long(0)))
    failed = LIBC.mincore(address, length, pages)
    LIBC.munmap(address, length)
    if failed:  # for example, the file system does not support mappings
        return 0
    digits = pages.raw.translate(AS_DIGITS)
    if mmap.PAGESIZE > BLOCK:
        digits = b"".join(bytes([digit]) * (mmap.PAGESIZE // BLOCK) for digit in digits)
    return int(digits[:: max(BLOCK // mmap.PAGESIZE, 1)][::-1], 2)


def list_blocks(data: Path, buffers: Iterable[str]) -> Iterator[tuple[Path, int]]:
    """Yield files with the bitmaps of their blocks in shared buffers, and then with those in the page cache."""
    buffered: dict[str, bytearray] = defaultdict(bytearray)
    for line in buffers:
        database, filenode, fork, number = map(int, line.split("|"))
        segment, block = divmod(number, SEGMENT_BLOCKS)
        bitmap = buffered[f"{database}/{filenode}{FORKS[fork]}" + (f".{segment}" if segment else "")]
        bitmap.extend(bytes(max(block // 8 + 1 - len(bitmap), 0)))
        bitmap[block // 8] |= 1 << block % 8
    files = list(find_relation_files(data))
    for path in files:
        yield path, int.from_bytes(buffered.get(f"{path.parent.name}/{path.name}", b""), "little")
    for path in files:
        with suppress(FileNotFoundError), path.open("rb") as file:  # dropped meanwhile
            yield path, find_cached_blocks(file.fileno())


def read_blocks(data: Path, lines: Iterable[str], seconds: float, most_bytes: int) -> int:
    """Read the listed blocks that are not cached until the time or the memory is used up; return the bytes read."""
    end, done, buffer = time.monotonic() + seconds, 0, memoryview(bytearray(256 * BLOCK))
    for name, bitmap in map(str.split, lines):
        with suppress(FileNotFoundError), (data / name).open("rb") as file:  # unlogged, or not replayed
            missing = int(bitmap, 16) & ~find_cached_blocks(file.fileno())
            for run in RUN.finditer(f"{missing:b}"[::-1]):
                if time.monotonic() > end or done >= most_bytes:
                    return done
                done += os.preadv(file.fileno(), [buffer[: len(run[0]) * BLOCK]], run.start() * BLOCK)
    return done


def main(action: str, directory: str, seconds: str = "0") -> None:
    """Print the list, or the number of bytes that were read."""
    data = Path(directory)
    if action == "list":
        listed = (f"{path.relative_to(data)} {bitmap:x}\n" for path, bitmap in list_blocks(data, sys.stdin) if bitmap)
        sys.stdout.writelines(listed)
        return
    available_kib = int(Path("/proc/meminfo").read_text("ascii").partition("MemAvailable:")[2].split()[0])
    lines = sys.stdin.readlines()
    sys.stdout.write(f"{read_blocks(data, lines, float(seconds), int(MEMORY_SHARE * 1024 * available_kib))}\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
