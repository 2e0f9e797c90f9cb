"""The files of a data directory are read without PostgreSQL, also if they are damaged."""

import os
import sys
from pathlib import Path

import pytest

from tuchanka.node.data_directory import Control, decode_control, parse_postmaster_pid, read_head


def test_a_truncated_pg_control_gives_zeros():
    fields = ((7, 8), (0, 8), (1, 4), (0, 28), (3, 4))
    head = b"".join(value.to_bytes(size, sys.byteorder) for value, size in fields)
    assert (decode_control(head), decode_control(head[:-1])) == (Control(7, 1, 3), Control(0, 0, 0))


@pytest.mark.parametrize(("head", "pid"), [(b"42\n/data", 42), (b"-42\n/data", 0), (b"", 0), (bytes(8), 0)])
def test_only_a_positive_number_is_a_postmaster(head: bytes, pid: int):
    assert parse_postmaster_pid(head) == pid


def test_no_descriptor_stays_open(tmp_path: Path):
    (file := tmp_path / "file").write_text("head and tail")
    assert read_head(str(file), 4) == b"head"
    assert str(file.resolve()) not in map(os.path.realpath, Path("/proc/self/fd").iterdir())
