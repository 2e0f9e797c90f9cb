"""The search for commits in archived WAL. A segment is a script that prints what the reader would print of it."""

import gzip
import hashlib
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tuchanka.node.archive.commits import Request, decompress, print_result

SIZE = 256
READER = """
cd "$0"
last=0
for number in $(seq $((0x${2#*/} / 256)) $((0x${3#*/} / 256 - 1))); do . "./$(printf %08X%016X 1 $number)"; done
echo "read_wal: end 0/${last}28 0/0"
"""
Search = Callable[..., tuple[Any, ...]]


def commit(second: int) -> str:
    record = f"rmgr: Transaction len (rec/tot): 34/ 34, tx: {second}, lsn: 0/{second:08X}, prev 0/00000000"
    return f"echo '{record}, desc: COMMIT 2026-11-27 19:11:{second}.000000 UTC'; last=$number\n"


@pytest.fixture
def search(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Search:
    """Search the segments from number 5 on for the second 25; ``last_fetch`` replaces the last one's command."""
    directory = tmp_path / "search"

    def run(*segments: str, last_fetch: str = "") -> tuple[Any, ...]:
        files = []
        for number, text in enumerate(segments, 5):
            name = f"00000002{number:016X}-{hashlib.sha1(text.encode(), usedforsecurity=False).hexdigest()}"
            is_locked = f"! flock --nonblock {directory} true"
            files.append((name, ["sh", "-c", f'{is_locked} && printf %s "$0"', text]))
        files[-1][1][2] = last_fetch or files[-1][1][2]
        request = Request(
            str(directory), ["sh", "-c", READER], SIZE, 5, files, 1 << 30, "2026-11-27 19:11:25", 1 << 30
        )
        print_result(json.dumps(request._asdict()))
        found = json.loads(capsys.readouterr().out)
        assert not [*directory.iterdir()]
        commits = (found[key] and found[key]["transaction"] for key in ("kept", "discarded"))
        return *commits, found["unread"], found["resume"], found["damage"], found["failure"].strip()

    return run


@pytest.mark.parametrize(
    ("segments", "found"),
    [
        ([commit(10), commit(20), ":"], (20, None, 8, 6, "", "")),
        ([f"{commit(20)}{commit(30)}exec sleep 1000"], (20, 30, 6, 5, "", "")),
        ([":"], (None, None, 6, 5, "", "")),
        (
            [commit(10), "echo 'read_wal: unknown incorrect checksum'; exit"],
            (10, None, 7, 5, "incorrect checksum", ""),
        ),
        (["exit 1"], (None, None, 6, 5, "the reader was interrupted", "")),
    ],
)
def test_damaged_wal_is_told_from_the_end_of_the_wal(search: Search, segments: list[str], found: tuple[Any, ...]):
    assert search(*segments) == found


@pytest.mark.parametrize(
    ("fetch", "why"),
    [
        ("echo other content", "its checksum is wrong"),
        ("echo refused >&2; exit 1", "refused"),
        ("echo 'half of the file ERROR: [049]: reset'; exit 1", "ERROR: [049]: reset"),
    ],
)
def test_the_search_ends_before_a_segment_that_does_not_arrive_whole(search: Search, fetch: str, why: str):
    assert search(commit(10), commit(20), last_fetch=fetch) == (10, None, 6, 5, "", why)


def test_nothing_is_read_without_the_first_segment(search: Search):
    assert search(commit(10), last_fetch="echo refused >&2; exit 1") == (None, None, 5, 5, "", "refused")


@pytest.mark.parametrize(
    ("name", "data"),
    [
        ("a", b"WAL"),
        ("a.gz", gzip.compress(b"WAL", mtime=0)),
        ("a.zst", bytes.fromhex("28b52ffd2003190000") + b"WAL"),
    ],
    ids=["none", "gzip", "zstd"],
)
def test_a_segment_is_decompressed_by_its_name(name: str, data: bytes):
    assert decompress(name, data, 3) == b"WAL"
