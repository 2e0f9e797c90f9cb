"""The outcomes of an archive's scheduled checks, and the decisions that follow from them.

An outcome is stored in the archive itself, so a failover neither repeats a check nor forgets what it has found.
"""

import json
from dataclasses import asdict, dataclass, fields
from typing import Literal, get_args

from tuchanka.base.runner import Runner
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.contents import ask, list_folder
from tuchanka.node.archive.pgbackrest import Info
from tuchanka.node.archive.schedule import ANY_TIME, DAY_S, Schedule

Check = Literal["verify", "restore"]
CHECKS: tuple[Check, ...] = get_args(Check)
WEEK_S = 7 * DAY_S


@dataclass(frozen=True, slots=True)
class Outcome:
    """The latest run of a check; times are in seconds since 1970.

    The next interval counts from ``ended``. ``began`` is later while a node runs the check, or after that node was
    lost. ``passed`` and ``seconds`` are the end and the duration of the last successful run, or 0.
    ``doubts_newest``: the ``problem`` may concern the newest backup.
    """

    ended: float
    began: float = 0
    passed: float = 0
    seconds: float = 0
    problem: str = ""
    doubts_newest: bool = False

    def is_due(self, interval_s: int, now: float, schedule: Schedule = ANY_TIME) -> bool:
        """Say whether to run the check. A check that has failed, or has not ended, is repeated after a day."""
        is_repeated = bool(self.problem) or self.began > self.ended
        interval_s, last = min(interval_s, DAY_S) if is_repeated else interval_s, max(self.began, self.ended)
        has_wrong_clock = last - now >= interval_s
        return has_wrong_clock or schedule.is_due(interval_s, self.began or self.ended, last, now)


def find_faulty_backup(found: Info) -> str:
    """Return the label of the newest full backup, or else the newest backup, if it has bad page checksums; or ""."""
    return next((backup.label for backup in (found.last_full, found.last) if backup and backup.failed), "")


def parse_outcome(text: str) -> Outcome:
    """Parse the stored result of a scheduled backup check; invalid JSON gives a result that makes the check due."""
    try:
        stored = json.loads(text)
        return Outcome(**{field.name: stored[field.name] for field in fields(Outcome)})
    except (ValueError, KeyError, TypeError):
        return Outcome(ended=0)


async def read_outcomes(machine: Runner, instance: str) -> dict[Check, Outcome]:
    """Return the last result of each scheduled check (verify, test restore), or raise ``Unavailable``."""
    folder = f"checks/{instance}"
    names = await list_folder(machine, instance, folder)
    return {
        check: parse_outcome(
            await ask(machine, pgbackrest.command(instance, "--raw", "repo-get", f"{folder}/{check}"))
        )
        for check in CHECKS
        if check in names
    }


async def store_outcome(machine: Runner, instance: str, check: Check, outcome: Outcome) -> None:
    """Store the result of a scheduled backup check in the repository, unencrypted, or raise ``Unavailable``."""
    command = pgbackrest.command(instance, "--raw", "repo-put", f"checks/{instance}/{check}")
    await ask(machine, command, json.dumps(asdict(outcome)).encode())
