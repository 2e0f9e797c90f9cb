"""WAL that another program removes while it is being saved."""

import asyncio
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from tuchanka.base.runner import Completed
from tuchanka.node.postgres import discarded_wal

SEGMENT_BYTES = 16 << 20


def test_a_segment_that_vanishes_is_told_from_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    (tmp_path / "pg_wal").mkdir()
    first, second = (tmp_path / "pg_wal" / f"0000000200000000{number:08X}" for number in (3, 4))
    for number, file in ((3, first), (4, second)):
        file.write_bytes(bytes(8) + (number * SEGMENT_BYTES).to_bytes(8, "little"))

    async def run(argv: list[str], **_: object) -> Completed:
        if str(first) in argv:
            second.unlink()
        done = subprocess.run(argv, capture_output=True, text=True, check=False)  # noqa: ASYNC221
        return Completed(done.returncode, done.stdout, done.stderr)

    monkeypatch.setattr(discarded_wal, "SAVED", str(tmp_path / "saved"))
    wal = discarded_wal.DiscardedWal("shop", "123456", 2, "0/3579688", SEGMENT_BYTES)
    machine, paths = SimpleNamespace(name="pg1", run=run), SimpleNamespace(data=str(tmp_path))
    with pytest.raises(discarded_wal.WalVanished, match=second.name):
        asyncio.run(discarded_wal.save_wal(machine, paths, wal))
    assert [file.name for file in (tmp_path / "saved").rglob("0*")] == [first.name]
