"""Lets a step of a recovery outlast an outage of the archive, such as a reboot of the repository host.

After a failure, the archive is not contacted for 10 s, and an asynchronous archive gets single segments for 30 s. If
the primary loses power during a backup, its lock can delay the next backup by two minutes. Under Patroni, the next
primary is certain to have only ``wal_keep_size`` of the unarchived WAL.
"""

import itertools
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TypeVar

from tuchanka.base.errors import CommandFailed, DeadlineExceeded
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import wait_until
from tuchanka.node.archive.contents import info
from tuchanka.node.archive.paths import Repository
from tuchanka.node.archive.pgbackrest import Unavailable
from tuchanka.node.archive.repositories import get_repository, try_each
from tuchanka.node.postgres.work_state import Note

T = TypeVar("T")
OUTAGE_S = 180.0
"""A recovery fails if the archive can't be read for so long."""
MOST_OUTAGES = 10


async def outlast_outage(
    machine: Runner,
    instance: str,
    step: Callable[[], Awaitable[T]],
    note: Note,
    repositories: Sequence[Repository] = (),
) -> T:
    """Run a step, and repeat it when the archive is back; a step that fails twice with a readable archive has failed.

    With ``repositories``, the archive is back when any of them answers.

    Raises:
        Unavailable: the archive has not come back within ``OUTAGE_S``, or the step's own failure.
        CommandFailed: the step's own failure.
    """
    unexplained = 0
    for attempt in itertools.count(1):
        try:
            return await step()
        except (Unavailable, CommandFailed):
            if attempt > MOST_OUTAGES:
                raise
            unexplained += not await _wait_for_archive(machine, instance, note, repositories)
            if unexplained > 1:
                raise
    raise AssertionError


async def _wait_for_archive(machine: Runner, instance: str, note: Note, repositories: Sequence[Repository]) -> bool:
    """Wait until the archive can be read, and return whether it was away."""
    why = ""

    async def is_readable() -> bool:
        nonlocal why
        try:
            await try_each(machine, partial(info, instance=instance), repositories or [get_repository(machine)])
        except Unavailable as error:
            why = str(error)
            note(f"waiting for the archive: {why}")
            return False
        return True

    try:
        await wait_until(is_readable, deadline_s=OUTAGE_S, interval_s=1.0, what="the return of the archive")
    except DeadlineExceeded as error:
        raise Unavailable(why) from error
    return bool(why)
