"""Predicts how long a running server would need for its crash recovery. Pure.

A burst can exceed ``max_wal_size``, and a standby can have twice that much WAL to replay.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from tuchanka.base.sizes import size

QUESTIONS = {
    "redo": """(select json_build_object('max_wal_size', pg_size_bytes(current_setting('max_wal_size')),
     'bytes', case when pg_is_in_recovery() then greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
       else pg_current_wal_lsn() end - redo_lsn) from pg_control_checkpoint())""",
    "wal_mix": """(select json_build_object('bytes', wal_bytes, 'records', wal_records, 'images', wal_fpi)
   from pg_stat_wal where not pg_is_in_recovery())""",
}
"""Fact → SQL. PostgreSQL has ``pg_stat_wal`` from version 14 on."""
# Calibrated with the crashes of benchmarks/busy.py. A full-page image also stands for the write of its page.
START_S, RECORD_S, IMAGE_S = 1.0, 4e-6, 6e-5
USUAL_MIX = {"bytes": 16 << 20, "records": 50_000, "images": 2_000}
"""For a primary whose statistics cover less WAL than this."""
HEADING = "Predicted crash recovery, with storage as fast as a local SSD:"


@dataclass(frozen=True, slots=True)
class CrashRecovery:
    """The WAL since a server's last checkpoint and the time for its replay, and the same for ``max_wal_size``."""

    node: str
    wal_bytes: int
    seconds: float
    max_wal_size_bytes: int
    max_wal_size_s: float

    def __str__(self) -> str:
        now = f"{self.seconds:.0f} s for {size(self.wal_bytes)} of WAL now"
        return f"{self.node}: {now}, {self.max_wal_size_s:.0f} s at max_wal_size ({size(self.max_wal_size_bytes)})"


def predict_recoveries(answers: Mapping[str, Mapping[str, Any]]) -> tuple[CrashRecovery, ...]:
    """Predict for each node of an instance that has answered ``QUESTIONS``. All replay the primary's kind of WAL."""
    mix = max((USUAL_MIX, *(facts.get("wal_mix") or USUAL_MIX for facts in answers.values())), key=_count_bytes)
    byte_s = (mix["records"] * RECORD_S + mix["images"] * IMAGE_S) / mix["bytes"]

    def predict(wal_bytes: int) -> tuple[int, float]:
        return wal_bytes, round(START_S + wal_bytes * byte_s, 1)

    return tuple(
        CrashRecovery(node, *predict(_count_bytes(redo)), *predict(redo["max_wal_size"]))
        for node, facts in answers.items()
        if (redo := facts.get("redo")) and redo["bytes"] is not None
    )


def _count_bytes(fact: Mapping[str, int]) -> int:
    return max(fact["bytes"], 0)
