"""Which standby is ahead of its primary, and which WAL a restore saves."""

import subprocess
from pathlib import Path

import pytest

from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.discarded_wal import UNSAVED, DiscardedWal
from tuchanka.stacks.common.copies import describe_divergence

PRIMARY = {"in_recovery": False, "system": "7", "timeline": 2, "lsn": "0/9000000", "history": "1\t0/5000000\tx\n"}


@pytest.mark.parametrize(
    ("timeline", "received", "system", "words"),
    [
        (1, "0/5000000", "7", ""),
        (2, "0/8000000", "7", ""),
        (None, "0/A000000", "7", ""),  # it streams, and was asked later than the primary
        (1, "0/5000400", "7", "of WAL after 0/5000000"),
        (2, "0/A000000", "7", "of WAL after 0/9000000"),
        (3, "0/6000000", "7", "it is on timeline 3"),
        (2, "0/1000000", "8", "has the system identifier 8"),
    ],
)
def test_a_standby_is_ahead_where_its_wal_is_no_part_of_the_primarys(
    timeline: int | None, received: str, system: str, words: str
):
    said = describe_divergence({"wal_timeline": timeline, "received": received, "system": system}, PRIMARY)
    assert words in said
    assert bool(said) == bool(words)


def test_the_saved_wal_begins_with_the_segment_in_which_the_copies_parted(tmp_path: Path):
    wal = DiscardedWal("shop", "7123456789", 2, "1/5000400", 16 << 20)
    files = [
        "0000000200000000000000FF",
        "000000020000000100000004",
        "000000020000000100000005",
        "000000030000000200000000",
    ]
    for file in files:
        (tmp_path / file).touch()  # unreadable, and so not known to be recycled
    (tmp_path / "000000030000000200000001").write_bytes(bytes(16384))
    argv = ["sh", "-ec", UNSAVED, "wal", tmp_path, str(wal.segment_bytes), str(lsn(wal.begin)), tmp_path / "saved"]
    assert subprocess.run(argv, capture_output=True, text=True, check=True).stdout.split() == files[2:]
