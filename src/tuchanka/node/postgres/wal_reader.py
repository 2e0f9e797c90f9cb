"""Runs ``agent/read_wal.pl``, the only reader of WAL records.

The program is sent with each call, so a machine needs neither the agent nor this release.
"""

import re
from dataclasses import dataclass
from pathlib import Path

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.controldata import lsn, position_text
from tuchanka.node.postgres.long_work import run_long

READER = (Path(__file__).parents[1] / "agent/read_wal.pl").read_text(encoding="utf-8")
VERDICT = "^read_wal: "
"""Matches the reader's last line, which a filter has to print last."""


@dataclass(frozen=True, slots=True)
class WalReading:
    """The ``records`` that were read, and how the WAL ends; ``failure`` says why that is unknown.

    The last valid record begins at ``last`` (0 if none was read), and a recovery stops at ``end``. After damage or a
    power loss, more records may follow, at least up to ``later``. ``is_empty``: the timeline has no written segment.
    """

    records: str = ""
    last: int = 0
    end: int = 0
    later: int = 0
    is_empty: bool = False
    failure: str = ""

    @property
    def is_complete(self) -> bool:
        """Whether it is proven that no record follows ``end``."""
        return bool(self.end) and not self.later


def parse_reading(output: str, errors: str = "") -> WalReading:
    """Parse the reader's output; anything but a known verdict is a failure. Pure."""
    records, _, verdict = output.removesuffix("\n").rpartition("\n")
    if re.fullmatch(rf"{VERDICT}(end|broken \w+/\w+)( \w+/\w+){{2}}", verdict):
        last, end, *later = map(lsn, verdict.split()[2:])
        return WalReading(records, last, end, sum(later))
    if re.fullmatch(f"{VERDICT}empty", verdict):
        return WalReading(records, is_empty=True)
    if reason := re.fullmatch(f"{VERDICT}unknown (.+)", verdict):
        return WalReading(records, failure=reason[1])
    return WalReading(output, failure=errors.strip().rpartition("\n")[2] or "the reader was interrupted")


async def read_wal(
    machine: Runner,
    paths: InstancePaths,
    timeline: int,
    start: int | None,
    *options: str,
    through: str = "cat",
    directory: str = "",
    limit_s: int = 0,
    user: str | None = None,
) -> WalReading:
    """Read a timeline's records that end after the LSN ``start``; with ``None``, those of its last segment.

    ``options`` are the reader's. ``through`` is a shell filter that reduces the records on the machine.
    """
    timeout = f"timeout {limit_s} " if limit_s else ""
    argv = ["sh", "-c", f'export LC_ALL=C; {timeout}perl - "$@" | {through}', "read-wal", paths.programs]
    argv += [directory or f"{paths.data}/pg_wal", str(timeline), "last" if start is None else position_text(start)]
    done = await run_long(
        machine, [*argv, *options], stdin=READER.encode(), user=user, what="the scan of the WAL", check=False
    )
    return parse_reading(done.stdout, done.stderr)
