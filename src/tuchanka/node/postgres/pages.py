"""Checks by the pages' own LSNs that a copy keeps nothing of what it has written after a fork.

pg_rewind finds the changed pages in the WAL, and takes damage or a lost tail for the end of that WAL. This program
reads no WAL record. Its text is sent with each call, so it imports only the standard library of Python 3.9.

    check INSTANCE PROGRAMS DATA FORK...          fails if a page lies beyond the WAL
    begin INSTANCE PROGRAMS DATA FORK...          the same before pg_rewind; it also lists the pages beyond the fork
    follow INSTANCE PROGRAMS DATA FORK... COMMAND runs pg_rewind, and meanwhile reads what begin has left
    finish INSTANCE DATA                          fails if pg_rewind has kept a page of that list

The checks read each relation file that has changed since about the last checkpoint before the fork, by its
modification time. A pair's former primary that has acknowledged no commit alone reads most files while pg_rewind
runs, so only the check after the rewind covers those pages. Patroni's crash recovery can hide a lost end of the WAL
from the check before the rewind, but not from the check after it.
"""

import fcntl
import json
import math
import mmap
import os
import re
import struct
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

WAL_LOST, PAGES_KEPT = 20, 21
"""The exit statuses of a rejected copy. With ``WAL_LOST``, no file was changed."""
LIST = ".pages"
"""The suffix of the list that ``begin`` puts beside the data directory; the caller removes it after ``finish``."""
RELATION_FILE = re.compile(r"(?P<relation>\d+)(?P<fork>_fsm|_vm|_init)?(?:\.(?P<segment>\d+))?")
HEADER = struct.Struct("=II10xH")
"""The two halves of a page's LSN, and its size with its layout's version. Source: PostgreSQL, bufpage.h."""
LAYOUT_VERSION = 4
CHUNK_BYTES, READERS = 2 << 20, 4
AHEAD_S = 0.5
"""A routine rewind waits only so long for the reading, which then goes on while pg_rewind waits for the network."""
WRITE = re.compile(r'received chunk for file "(.*)", offset (\d+), size (\d+)')
DEBUG = re.compile(r"pg_rewind: (debug: |block \d|received |\S+ \([A-Z_]+\)$|entry |getting |fetched )")
CLOCK_STEP_S = 2.0
"""More than the resolution of any file system's times."""
UNSAFE_REWIND = re.compile(r"\) 13(\.[01]\b|[a-z])")
"""Before 13.2, pg_rewind ignores the WAL after a standby's last restartpoint."""


class Fork(NamedTuple):
    """The ``position`` at which two copies have diverged, and the ``redo`` position of a checkpoint before it.

    The WAL of the checked copy ends at ``wal_end``, which is 0 if it may have grown since it was read. If the rewind
    ``is_routine``, no commit after the fork was acknowledged, so a rejected copy need not be kept.
    """

    position: int
    redo: int
    wal_end: int
    is_routine: int = 0


class Rejection(Exception):
    """The copy must not become a standby; ``status`` is the program's exit status."""

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(reason)
        self.status = status


class Layout(NamedTuple):
    """What pg_controldata tells of the files."""

    page_bytes: int
    segment_bytes: int
    catalog: int


def read_layout(programs: str, data: Path) -> Layout:
    """Return the page size, the WAL segment size and the catalog version, as pg_controldata reports them."""
    text = subprocess.check_output([f"{programs}/pg_controldata", data], env={**os.environ, "LC_ALL": "C"})
    fields = dict(re.findall(rb"(?m)^(.*?): +(\d+)$", text))
    names = b"Database block size", b"Bytes per WAL segment", b"Catalog version number"
    return Layout(*(int(fields[name]) for name in names))


def format_lsn(position: int) -> str:
    """Format an LSN as PostgreSQL does."""
    return f"{position >> 32:X}/{position & 0xFFFFFFFF:X}"


def find_time_before(fork: Fork, written_at: list[tuple[int, float]], segment_bytes: int) -> float:
    """Return a time before which no page beyond the fork was written, from the numbers and times of segments. Pure.

    A page is written after its WAL, and so after all earlier segments. The later segments count in case the clock was
    set back.
    """
    first, last = fork.redo // segment_bytes - 1, max(fork.position, fork.wal_end) // segment_bytes
    if not any(first <= number < fork.position // segment_bytes for number, _ in written_at):
        return 0.0
    return min(when for number, when in written_at if first <= number <= last) - CLOCK_STEP_S


def _list_segments(data: Path, segment_bytes: int) -> list[tuple[int, float]]:
    """Return the number and the modification time of each segment in pg_wal."""
    files = (data / "pg_wal").glob("[0-9A-F]" * 24)
    per_high = (1 << 32) // segment_bytes
    return [(int(file.name[8:16], 16) * per_high + int(file.name[16:], 16), file.stat().st_mtime) for file in files]


def _list_databases(data: Path, layout: Layout) -> list[Path]:
    """Return the directories with relation files: ``global``, and each database's in each tablespace."""
    return [data / "global", *data.glob("base/[0-9]*"), *data.glob(f"pg_tblspc/*/PG_*_{layout.catalog}/[0-9]*")]


def list_relation_files(data: Path, layout: Layout, since: float) -> tuple[list[Path], list[Path]]:
    """Return the main forks that have changed since a time, and the data of unlogged relations."""
    changed, unlogged = [], []
    for database in _list_databases(data, layout):
        entries = {entry.name: entry for entry in os.scandir(database)}
        for name, entry in entries.items():
            parts = RELATION_FILE.fullmatch(name)
            if parts is None or parts["fork"] == "_init":
                continue
            if f"{parts['relation']}_init" in entries:
                unlogged.append(database / name)
            elif not parts["fork"] and entry.stat().st_mtime >= since:
                changed.append(database / name)
    return changed, unlogged


class ScannedFile(NamedTuple):
    """``late`` maps the offsets of the pages beyond the fork to their LSNs; ``highest`` is that of an intact page.

    From ``used_bytes`` on, the file has only pages that were never written. Its first ``unread_bytes`` are unknown.
    """

    size: int
    used_bytes: int
    late: dict[int, int]
    highest: int
    unread_bytes: int = 0


def scan_file(path: Path, page_bytes: int, fork: int, size: int, deadline: float = math.inf) -> ScannedFile:
    """Scan a relation file's first ``size`` bytes backwards, and return the pages with LSNs after ``fork``.

    After the monotonic ``deadline``, the scan stops as soon as it has seen a used page.

    The reading bypasses the page cache, whose filling would take longer.
    """
    if size < page_bytes:
        return ScannedFile(size, size, {}, 0)
    late, highest, used_bytes = {}, 0, 0
    buffer_bytes = min(CHUNK_BYTES, size + -size % mmap.PAGESIZE)  # direct I/O maps all of it, also for a small file
    with path.open("rb", buffering=0) as file, mmap.mmap(-1, buffer_bytes) as chunk:
        with suppress(OSError):  # the file system has no direct I/O
            fcntl.fcntl(file, fcntl.F_SETFL, os.O_DIRECT)
        for start in reversed(range(0, size, CHUNK_BYTES)):
            length = min(os.preadv(file.fileno(), [chunk], start), size - start)
            if length < min(CHUNK_BYTES, size - start, os.fstat(file.fileno()).st_size - start):
                raise OSError(f"{path} was not read completely")
            for offset in range(0, length - page_bytes + 1, page_bytes):
                high, low, size_and_version = HEADER.unpack_from(chunk, offset)
                if size_and_version:
                    used_bytes = max(used_bytes, start + offset + page_bytes)
                if (position := high << 32 | low) > fork:
                    late[start + offset] = position
                    if size_and_version == page_bytes | LAYOUT_VERSION:
                        highest = max(highest, position)
            if used_bytes and time.monotonic() > deadline:
                break
    return ScannedFile(size, used_bytes, late, highest, start)


Scans = Iterator[tuple[Path, ScannedFile]]


@contextmanager
def _start_scans(sizes: dict[Path, int], layout: Layout, fork: Fork, deadline: float = math.inf) -> Iterator[Scans]:
    """Scan the files in threads, and yield an iterator of the results, which prints progress as pg_rewind does."""

    def scan(path: Path) -> ScannedFile:
        with suppress(FileNotFoundError):  # pg_rewind has removed the file
            return scan_file(path, layout.page_bytes, fork.position, sizes[path], deadline)
        return ScannedFile(0, 0, {}, 0)

    def report(results: Iterator[ScannedFile]) -> Scans:
        done, total = 0, sum(sizes.values())
        for path, size in sizes.items():
            yield path, next(results)
            if (done + size) >> 26 > done >> 26:
                print(f"{(done + size) >> 10}/{total >> 10} kB checked", file=sys.stderr, flush=True)  # noqa: T201
            done += size

    pool = ThreadPoolExecutor(READERS)
    try:
        yield report(pool.map(scan, sizes))
    finally:
        pool.shutdown(cancel_futures=True)


def _survey(programs: str, data: Path, fork: Fork, seconds: float) -> tuple[Scans, list[Path]]:
    """Return lazy page scans of the files changed since the ``fork``, and the files of unlogged relations.

    The scans are cut short after ``seconds``, and raise ``Rejection`` at a page whose LSN is beyond the WAL's end.
    """
    layout = read_layout(programs, data)
    since = find_time_before(fork, _list_segments(data, layout.segment_bytes), layout.segment_bytes)
    changed, unlogged = list_relation_files(data, layout, since)

    def check() -> Scans:
        sizes = {path: path.stat().st_size for path in changed}
        with _start_scans(sizes, layout, fork, time.monotonic() + seconds) as scans:
            for path, scanned in scans:
                if fork.wal_end and scanned.highest > fork.wal_end:
                    evidence = f"a page of {path.relative_to(data)} has the LSN {format_lsn(scanned.highest)}"
                    raise Rejection(WAL_LOST, f"WAL is lost: it ends at {format_lsn(fork.wal_end)}, but {evidence}")
                yield path, scanned

    return check(), unlogged


def check_pages(programs: str, data: Path, fork: Fork) -> None:
    """Raise ``Rejection`` if a page of the stopped copy has an LSN beyond the end of its WAL, ``fork.wal_end``."""
    for _ in _survey(programs, data, fork, math.inf)[0]:
        pass


def _is_last_segment(path: Path) -> bool:
    """Say whether a relation's file is followed by no further non-empty segment file (``.1``, ``.2``, …)."""
    relation, _, segment = path.name.partition(".")
    following = path.with_name(f"{relation}.{int(segment or 0) + 1}")
    return not (following.exists() and following.stat().st_size)


def _describe_last_start(data: Path) -> str:
    """Return a token that changes with each start of the server; empty if it has never started."""
    options = data / "postmaster.opts"
    return str(options.stat().st_mtime_ns) if options.exists() else ""


def begin_rewind(programs: str, data: Path, fork: Fork) -> None:
    """Check the stopped copy, list its pages beyond the fork, and remove what has no LSN that could be checked.

    That is the data of unlogged relations, whose file names the primary may have reused, and unwritten pages at the
    end of a file, which may have replaced rows after a truncation. pg_rewind copies what is missing.
    If WAL is lost, ``Rejection`` is raised, and the data is unchanged.
    """
    version = subprocess.check_output([f"{programs}/pg_rewind", "--version"], encoding="utf-8").strip()
    if UNSAFE_REWIND.search(version):
        sys.exit(f"error: {version} can miss changed pages; update PostgreSQL")
    files, unlogged = _survey(programs, data, fork, AHEAD_S if fork.is_routine else math.inf)
    draft, unwritten = Path(f"{data}{LIST}.new"), {}
    try:
        with draft.open("w", encoding="utf-8") as output:
            output.write(f"{_describe_last_start(data)}\n")
            for path, scanned in files:
                is_cut = scanned.used_bytes < scanned.size and _is_last_segment(path)
                if is_cut:
                    unwritten[path] = scanned.used_bytes
                if scanned.late or is_cut or scanned.unread_bytes:
                    name, former_size = str(path.relative_to(data)), scanned.size if is_cut else None
                    output.write(f"{json.dumps([name, former_size, scanned.late, scanned.unread_bytes])}\n")
            output.flush()
            os.fsync(output.fileno())
        draft.replace(f"{data}{LIST}")
    finally:
        draft.unlink(missing_ok=True)
    subprocess.check_call(["sync", data.parent])
    for path in unlogged:
        path.unlink()
    for path, used_bytes in unwritten.items():
        os.truncate(path, used_bytes)


def _read_list(data: Path) -> "Iterator[tuple[Path, int | None, dict[str, int], int]]":
    """Yield the entries of the list that ``begin_rewind`` has written beside the data directory.

    Each has a file, its size before a truncation or ``None``, offset → LSN for its diverged pages, and the number of
    leading bytes that were not scanned.
    """
    with Path(f"{data}{LIST}").open(encoding="utf-8") as lines:
        next(lines)
        for name, size, late, unread_bytes in map(json.loads, lines):
            yield data / name, size, late, unread_bytes


def _run_pg_rewind(argv: list[str], data: Path, page_bytes: int) -> dict[Path, list[range]]:
    """Return the offsets of the pages that pg_rewind has written, or exit with its status."""
    written = defaultdict(list)
    with subprocess.Popen([*argv, "--debug"], stderr=subprocess.PIPE, encoding="utf-8", errors="replace") as process:
        for line in process.stderr or ():
            if match := WRITE.search(line):
                written[data / match[1]].append(range(int(match[2]), int(match[2]) + int(match[3]), page_bytes))
            elif not DEBUG.match(line):
                print(line, end="", file=sys.stderr, flush=True)  # noqa: T201
    if process.returncode:
        sys.exit(max(process.returncode, 1))
    return written


def follow_rewind(programs: str, data: Path, fork: Fork, argv: list[str]) -> float:
    """Run pg_rewind (``argv``) while scanning the rest of the files; return the monotonic time when it ended.

    Pages with LSNs after the ``fork`` are appended to the list that ``begin_rewind`` wrote, except those that
    pg_rewind says it has written, perhaps before they were read. With nothing left to scan, pg_rewind replaces this
    process.
    """
    sizes = {path: unread_bytes for path, _, _, unread_bytes in _read_list(data) if unread_bytes}
    if not sizes:
        os.execvp(argv[0], argv)  # noqa: S606 - the caller's command
    layout = read_layout(programs, data)
    with _start_scans(sizes, layout, fork) as scans, Path(f"{data}{LIST}").open("a", encoding="utf-8") as output:
        written, ended_at = _run_pg_rewind(argv, data, layout.page_bytes), time.monotonic()
        for path, scanned in scans:
            copied = {offset for offsets in written.get(path, ()) for offset in offsets}
            late = {offset: position for offset, position in scanned.late.items() if offset not in copied}
            output.write(f"{json.dumps([str(path.relative_to(data)), None, late, 0])}\n")
    return ended_at


def is_unfinished(data: Path) -> bool:
    """Say whether a rewind of this data has begun, and has not passed its page check.

    The list of pages beside the directory shows that, unless the server has been started since it was written.
    """
    listing = Path(f"{data}{LIST}")
    if not listing.exists():
        return False
    with listing.open(encoding="utf-8") as lines:
        return _describe_last_start(data) in {"", lines.readline().strip()}


def restore_sizes(data: Path) -> None:
    """Extend the relation files that ``begin_rewind`` has truncated again, after pg_rewind has changed nothing."""
    for path, size, *_ in _read_list(data):
        if size:
            os.truncate(path, size)


def _count_kept_pages(path: Path, late: dict[str, int]) -> int:
    """Count the pages of ``late`` (offset → LSN before the rewind) that still have that LSN in the file."""
    if not (late and path.exists()):
        return 0
    with path.open("rb", buffering=0) as file:
        headers = ((os.pread(file.fileno(), 8, int(offset)), position) for offset, position in late.items())
        return sum(header == struct.pack("=II", *divmod(position, 1 << 32)) for header, position in headers)


def finish_rewind(data: Path) -> None:
    """Raise ``Rejection`` if pg_rewind has left a diverged page, and add the files that pg_rewind 13 omits."""
    if not (data / "backup_label").exists():  # pg_rewind has found nothing to do
        restore_sizes(data)
    diverged = {path: count for path, _, late, _ in _read_list(data) if (count := _count_kept_pages(path, late))}
    if diverged:
        pages = f"{sum(diverged.values())} of the pages that only this copy has changed"
        raise Rejection(PAGES_KEPT, f"pg_rewind has kept {pages}, as in {min(diverged).relative_to(data)}")
    version = data / "PG_VERSION"
    for relation_map in (*data.glob("base/*/pg_filenode.map"), *data.glob("pg_tblspc/*/*/*/pg_filenode.map")):
        if not (missing := relation_map.with_name(version.name)).exists():
            missing.write_bytes(version.read_bytes())
            missing.chmod(version.stat().st_mode)


def describe_rejection(instance: str, reason: str) -> str:
    """Return the journal line that says that a copy must be replaced, with the tag that makes it an event."""
    return f"{instance}: the copy can't be trusted, and has to be replaced: {reason} [event: copy-damaged]"


def _write_journal(line: str) -> None:
    subprocess.call(["logger", "--tag=restore", "--", line])


def report_rejection(instance: str, reason: str) -> None:
    """Write to the journal and to stderr why the copy must be replaced; the caller may have ended already."""
    _write_journal(describe_rejection(instance, reason))
    print(f"error: {reason}", file=sys.stderr)  # noqa: T201


def main() -> None:
    """Run one step of the page check around pg_rewind: ``check``, ``begin``, ``follow`` or ``finish``.

    If the copy must be replaced, log why, and exit with the status of that rejection.
    """
    verb, instance, *arguments = sys.argv[1:]
    began = time.monotonic()
    try:
        if verb == "finish":
            finish_rewind(Path(arguments[0]))
        else:
            programs, data, *words = arguments
            fork, argv = Fork(*map(int, words[: len(Fork._fields)])), words[len(Fork._fields) :]
            if verb == "follow":
                began = follow_rewind(programs, Path(data), fork, argv)
            else:
                {"check": check_pages, "begin": begin_rewind}[verb](programs, Path(data), fork)
    except Rejection as rejection:
        report_rejection(instance, str(rejection))
        sys.exit(rejection.status)
    _write_journal(f"{instance}: the pages have passed the step '{verb}' in {time.monotonic() - began:.2f} s")


if __name__ == "__main__":
    main()
