"""Counts the commits that a failover has lost, in the WAL of the former primary or in what a restore has saved."""

import re
from dataclasses import dataclass
from datetime import datetime

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.base.sizes import size
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.discarded_wal import SAVED
from tuchanka.node.postgres.wal_reader import VERDICT, WalReading, read_wal

READ_S = 3
"""``status`` has to answer soon, so a longer WAL is counted only in part."""
ACKNOWLEDGED = "COMMIT|PREPARE|ABORT_PREPARED"
"""The WAL records for which a client waits as for a commit."""
COUNT = f"""awk '/desc: ({ACKNOWLEDGED})/ {{ if (!count++) print; last = $0 }} /{VERDICT}/ {{ verdict = $0 }}
    END {{ print last; print count + 0; print verdict }}'"""
COMMIT = re.compile(rf"lsn: (\w+/\w+),.*desc: (?:{ACKNOWLEDGED}).*? (\d{{4}}-\d\d-\d\d [\d:.]+) UTC")


@dataclass(frozen=True, slots=True)
class Loss:
    """Commits that only the WAL in ``directory`` on ``node`` has.

    ``bytes`` of WAL and ``seconds`` lie between the first and the last of them; ``complete`` is false where not all
    of the WAL was read.
    """

    node: str
    directory: str
    commits: int
    bytes: int
    seconds: float
    complete: bool

    @property
    def amount(self) -> str:
        """How much it is, in words."""
        least, plural = "" if self.complete else "at least ", "" if self.commits == 1 else "s"
        return f"{least}{self.commits} commit{plural} in {size(self.bytes)} of WAL and {self.seconds:.1f} s"


def read_loss(wal: WalReading, node: str, directory: str, begin: str) -> Loss | None:
    """Read what ``COUNT`` wrote; ``None`` where no commit follows the position ``begin``. Pure."""
    found = COMMIT.findall(wal.records)
    if not found:
        return None
    (_, first), (position, last), count = found[0], found[-1], wal.records.split()[-1]
    seconds = (datetime.fromisoformat(last) - datetime.fromisoformat(first)).total_seconds()
    return Loss(node, directory, int(count), lsn(position) - lsn(begin), max(seconds, 0), wal.is_complete)


async def count_loss(machine: Runner, paths: InstancePaths, directory: str, timeline: int, begin: str) -> Loss | None:
    """Count the commits of a timeline after a position, in the WAL segments of a directory."""
    wal = await read_wal(
        machine,
        paths,
        timeline,
        lsn(begin),
        "--rmgr=Transaction",
        through=COUNT,
        directory=directory,
        limit_s=READ_S,
        user="postgres",
    )
    return read_loss(wal, machine.name, directory, begin)


async def count_saved_losses(machine: Runner, paths: InstancePaths, since: float) -> list[Loss]:
    """Count the commits in what restores have saved on the machine since a time, in seconds since 1970."""
    argv = ["find", f"{SAVED}/{paths.instance}", "-mindepth", "1", "-maxdepth", "1", "-newermt", f"@{since:.0f}"]
    listed = (await machine.run(argv, user="postgres", check=False)).stdout
    saved = sorted(re.findall(r"^(.*/(\d+)-(\w+)-(\w+)-\d+)$", listed, re.MULTILINE))
    found = [await count_loss(machine, paths, path, int(line), f"{high}/{low}") for path, line, high, low in saved]
    return [loss for loss in found if loss]
