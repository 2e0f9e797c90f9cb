"""Finds, in a few archived WAL segments, the last commit up to a limit and the first commit after that limit.

This module's text is sent with each call, so that a recovery needs no ``apply`` first. It therefore imports only the
standard library, and keeps to Python 3.6. It runs as postgres, and prints its result as JSON.

``pgbackrest archive-get`` needs a data directory of the same system, which a lost node lacks. ``repo-get`` does not,
but leaves the file compressed.
"""

import ctypes
import fcntl
import hashlib
import json
import os
import re
import subprocess
import sys
import zlib
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

FETCHERS = 4
ENDED, UNKNOWN = re.compile(r"read_wal: end (?P<high>\w+)/(?P<low>\w+) "), "read_wal: unknown "
COMMIT = re.compile(
    r"rmgr: Transaction +len \(rec/tot\): +\d+/ *(?P<length>\d+), tx: +(?P<transaction>\d+), "
    r"lsn: (?P<high>\w+)/(?P<low>\w+), prev \S+ desc: (?P<kind>COMMIT|PREPARE|COMMIT_PREPARED|ABORT_PREPARED) "
    r"(?:(?P<prepared>\d+): |gid .*?: )?(?P<time>\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{6})"
)


class Request(NamedTuple):
    """Consecutive segments from number ``first`` on, each with its name in the archive and the command that gets it.

    The WAL counts up to the LSN ``end``. A commit is wanted unless it is later than ``time`` or ``position``.
    ``reader`` runs ``read_wal.pl`` with its first argument. ``spares`` are further copies of the ``files``.
    """

    directory: str
    reader: "list[str]"
    segment_bytes: int
    first: int
    files: "list[tuple[str, list[str]]]"
    end: int
    time: str
    position: int
    spares: "Iterable[tuple[str, list[str]]]" = ()


class Unreadable(Exception):
    """A segment can't be fetched or decoded; the text says why."""


def parse_commit(line: str) -> "dict[str, Any] | None":
    """Return the fields of ``target.Commit`` if this line of pg_waldump is a commit."""
    found = COMMIT.match(line)
    if found is None:
        return None
    return {
        "kind": found["kind"],
        "transaction": int(found["prepared"] or found["transaction"]),
        "begin": (int(found["high"], 16) << 32) + int(found["low"], 16),
        "length": int(found["length"]),
        "time": found["time"],
    }


def split_commits(lines: "Iterable[str]", time: str, position: int) -> "dict[str, Any]":
    """Return the first commit that is later than ``time`` or ``position``, and the commit before it."""
    kept = None
    for commit in filter(None, map(parse_commit, lines)):
        if commit["time"] > time or commit["begin"] > position:
            return {"kept": kept, "discarded": commit}
        kept = commit
    return {"kept": kept, "discarded": None}


def decompress(name: str, data: bytes, size: int) -> bytes:
    """Return a segment's content. pgBackRest itself depends on libzstd; a damaged file gives a wrong checksum."""
    if name.endswith(".zst"):
        segment = ctypes.create_string_buffer(size)
        ctypes.CDLL("libzstd.so.1").ZSTD_decompress(segment, ctypes.c_size_t(size), data, ctypes.c_size_t(len(data)))
        return segment.raw
    return zlib.decompress(data, wbits=31) if name.endswith(".gz") else data


def fetch_segment(request: Request, number: int) -> None:
    """Store the first whole copy of a segment."""
    first = request.files[number - request.first]
    copies = [first, *(spare for spare in request.spares if spare[0][:24] == first[0][:24])]
    for copy in copies:
        try:
            return store_segment(request, number, *copy)
        except Unreadable:
            if copy is copies[-1]:
                raise
    raise AssertionError


def store_segment(request: Request, number: int, name: str, command: "list[str]") -> None:
    """Store a segment under the name that it would have on timeline 1, since pg_waldump reads only one timeline."""
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, check=False)  # noqa: UP022
    if done.returncode:
        # Newer versions log to standard output, after any part of the file that has arrived.
        _, level, message = done.stdout[-4096:].rpartition(b"ERROR:")
        raise Unreadable((level + message if level else done.stderr).decode(errors="replace"))
    try:
        segment = decompress(name, done.stdout, request.segment_bytes)
        if hashlib.sha1(segment).hexdigest() not in name:  # noqa: S324 - pgBackRest's checksum
            raise Unreadable("its checksum is wrong")
        high, low = divmod(number, (1 << 32) // request.segment_bytes)
        Path(request.directory, f"{1:08X}{high:08X}{low:08X}").write_bytes(segment)
    except (OSError, zlib.error) as error:
        raise Unreadable(str(error)) from error


def fetch_segments(request: Request) -> "tuple[int, str]":
    """Return the number of the first segment that was not fetched, and why not if it was requested."""
    numbers = range(request.first, request.first + len(request.files))
    with ThreadPoolExecutor(FETCHERS) as pool:
        fetches = [pool.submit(fetch_segment, request, number) for number in numbers]
    for number in numbers:
        try:
            fetches[number - request.first].result()
        except Unreadable as error:
            return number, str(error)
    return numbers.stop, ""


def read_commits(request: Request, end: int) -> "dict[str, Any]":
    """Return the commits around the limit, and the damage if the WAL breaks off before either.

    The next search resumes at the segment of the last whole record, because a record may be cut off at ``end``.
    """
    last_line = ""

    def remember(line: str) -> str:
        nonlocal last_line
        last_line = line
        return line

    start, bound = (f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}" for lsn in (request.first * request.segment_bytes, end))
    command = [*request.reader, request.directory, "1", start, f"--end={bound}", "--rmgr=Transaction"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, encoding="latin-1") as reader:
        found = split_commits(map(remember, reader.stdout or ()), request.time, request.position)
        if found["discarded"]:
            reader.kill()
            return found
    ended = ENDED.match(last_line)
    if ended is None:
        return {**found, "damage": last_line.replace(UNKNOWN, "").strip() or "the reader was interrupted"}
    last = (int(ended["high"], 16) << 32) + int(ended["low"], 16)
    return {**found, "resume": max(last // request.segment_bytes, request.first)}


def search(request: Request) -> "dict[str, Any]":
    """Fetch and read the segments. One search at a time uses the directory, and empties it afterwards."""
    directory = Path(request.directory)
    directory.mkdir(mode=0o700, exist_ok=True)
    fcntl.flock(os.open(directory, os.O_RDONLY), fcntl.LOCK_EX)
    try:
        unread, failure = fetch_segments(request)
        end = min(request.end, unread * request.segment_bytes)
        found = read_commits(request, end) if unread > request.first else {"kept": None, "discarded": None}
        return {"damage": "", "resume": request.first, **found, "failure": failure, "unread": unread}
    finally:
        for file in directory.iterdir():
            file.unlink()


def print_result(request: str) -> None:
    """Search as the JSON text of a ``Request`` says."""
    json.dump(search(Request(**json.loads(request))), sys.stdout)
