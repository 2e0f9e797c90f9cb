"""Deletes the backups and the WAL that are older than ``keep``, whether or not new backups succeed.

The primary deletes an expired backup within a minute, even while new backups fail or the disk is full.
"""

from collections.abc import Collection
from dataclasses import dataclass, field

from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Completed, Runner
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.contents import ask, list_folder
from tuchanka.node.archive.lineage import Lineage
from tuchanka.node.archive.outcomes import WEEK_S, Outcome
from tuchanka.node.archive.pgbackrest import Backup, Info
from tuchanka.node.postgres.long_work import run_long

MOST_EMPTIED = 16
"""Files of a backup in one run; the keeper's next run goes on."""


@dataclass(frozen=True, slots=True)
class Expiry:
    """``oldest`` is the full backup with which the retention period begins; the ``expired`` backups are before it."""

    oldest: Backup
    expired: tuple[Backup, ...]
    kept_full: int = field(default=0, compare=False)


def plan_expiry(found: Info, keep_s: int, now: float) -> Expiry | None:
    """Return what ``pgbackrest expire`` deletes from the catalogue ``found`` with a retention of ``keep_s``.

    Return ``None`` if no full backup is older than that at ``now``.
    """
    backups = (*found.pre_upgrade_backups, *found.backups)
    old = [backup for backup in backups if backup.kind == "full" and backup.ended < int(now) - keep_s]
    if not old:
        return None
    first = backups.index(old[-1])
    return Expiry(old[-1], backups[:first], sum(backup.kind == "full" for backup in backups[first:]))


def can_expire(found: Info, expiry: Expiry, way: Lineage, outcomes: Collection[Outcome], now: float) -> bool:
    """Say whether a good backup remains in the catalogue ``found`` after the expiry.

    The last undamaged backup on ``way``, the primary's timeline ancestry, must stay. Nothing expires while the newest
    full backup has bad pages and an older one has none, or while the ``outcomes`` of the last week's backup checks
    doubt the newest backup.
    """
    if way.last(found.without_damaged()) in expiry.expired or expiry.oldest.damaged:
        return False
    are_faulty = [backup.failed for backup in found.backups if backup.kind == "full"]
    if not all(are_faulty) and are_faulty[-1]:
        return False
    recent = [outcome for outcome in outcomes if now - outcome.began < WEEK_S]
    if any(outcome.doubts_newest for outcome in recent):
        return False
    # A check can't store its end in a full archive, so it holds the expiry only for the last full backup.
    is_checked = any(outcome.began > outcome.ended for outcome in recent)
    return not (is_checked and expiry.oldest == found.last_full)


async def _empty_largest_files(machine: Runner, instance: str, backup: Backup) -> None:
    """Truncate a backup's largest files to free space: pgBackRest 2.55's ``repo-rm`` fails with a repository host."""
    folder = f"backup/{instance}/{backup.label}"
    listed = await list_folder(machine, instance, folder, "--recurse")
    sizes = {name: entry["size"] for name, entry in listed.items() if entry.get("size")}
    for name in sorted(sizes, key=sizes.__getitem__)[-MOST_EMPTIED:]:
        await ask(machine, pgbackrest.command(instance, "--raw", "repo-put", f"{folder}/{name}"))


async def expire(machine: Runner, instance: str, expiry: Expiry) -> bool:
    """Delete the expired backups and WAL; false if a running backup has the lock, ``DeploymentError`` on failure.

    pgBackRest writes its new catalogue before it deletes any data, which can fail on a full disk. The data of the
    expired backups is then deleted first.
    """

    async def run(*words: str) -> Completed:
        command = pgbackrest.command(instance, *words)
        return await run_long(machine, command, what="the expiry of old backups", check=False)

    done = await run("expire")
    if pgbackrest.LOCKED in done.stdout + done.stderr:
        return False
    if done.status and expiry.expired:
        for backup in reversed(expiry.expired):
            if (await run("--recurse", "repo-rm", f"backup/{instance}/{backup.label}")).status:
                await _empty_largest_files(machine, instance, backup)
        # The backups are gone already, and older versions delete WAL only along with a backup.
        done = await run(f"--repo1-retention-archive={expiry.kept_full}", "expire")
    if done.status:
        what = f"'pgbackrest expire' failed: {pgbackrest.reason(done.stdout + done.stderr)}"
        raise DeploymentError(what, code="expiry-failed")
    return True
