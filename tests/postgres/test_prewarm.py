"""A standby reads the blocks that its primary has in shared buffers or in the page cache, and no others."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import binaries, created
from tests.patience import HANGS_S
from tuchanka.postgres.page_cache import BLOCK, find_cached_blocks, list_blocks, read_blocks
from tuchanka.postgres.prewarm import BUFFERS, PROGRAM

PROGRAMS = binaries()


def evict(path: Path) -> None:
    with path.open("rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        if find_cached_blocks(file.fileno()):
            pytest.skip("this file system keeps its files in memory")


@pytest.fixture
def data(tmp_path: Path) -> Path:
    for name in ("base/5/100", "base/5/100.1", "pg_tblspc/9/PG_17/5/200_vm"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(bytes(64 * BLOCK))
        evict(tmp_path / name)
    (tmp_path / "base/5/300").touch()
    return tmp_path


def test_shared_buffers_are_listed_before_the_page_cache(data: Path):
    (data / "base/5/100").read_bytes()
    listed = list_blocks(data, ["5|100|0|131075\n", "5|200|2|9\n", "5|999|0|1\n"])
    assert [(path.name, bitmap) for path, bitmap in listed if bitmap] == [
        ("100.1", 1 << 3),
        ("200_vm", 1 << 9),
        ("100", (1 << 64) - 1),
    ]


def test_the_listed_blocks_are_read_once_and_within_the_limits(data: Path):
    lines = ["base/5/999 ff", "base/5/300 1", f"base/5/100 {1 << 40 | 0b101:x}"]
    assert read_blocks(data, lines, -1, 1 << 30) == read_blocks(data, lines, HANGS_S, 0) == 0
    assert read_blocks(data, lines, HANGS_S, 1 << 30) == 4 * BLOCK
    assert read_blocks(data, lines, HANGS_S, 1 << 30) == 0


@pytest.mark.slow
@pytest.mark.skipif(PROGRAMS is None, reason="no PostgreSQL server programs on this host")
def test_a_server_lists_its_buffers_and_keeps_nothing_of_that():
    assert PROGRAMS is not None
    with created(PROGRAMS) as server:
        server.sql("create table hot as select generate_series(1, 1000)", "checkpoint")
        ((name,),) = server.sql("select pg_relation_filepath('hot')")
        evict(server.data / name)
        psql = [PROGRAMS / "psql", "-XAtq", "-U", "postgres", "-h", server.folder, "-p", str(server.port)]
        buffers = subprocess.run(psql, input=BUFFERS, capture_output=True, text=True, check=True).stdout
        listed = subprocess.check_output([*PROGRAM, "list", server.data], input=buffers, text=True)
        assert int(dict(map(str.split, listed.splitlines()))[name], 16) & 0b11111 == 0b11111
        assert not server.sql("select from pg_proc where proname = 'buffers'", database="postgres")
