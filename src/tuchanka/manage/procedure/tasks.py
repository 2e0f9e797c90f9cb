"""Takes the tasks of a procedure in order, and records each before it begins.

Every task is safe to repeat, and the command that resumes a change plans its tasks anew.
"""

import getpass
import os
import platform
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from itertools import groupby

from tuchanka.base.advice import Words
from tuchanka.base.errors import TuchankaError
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.open_changes import OpenChange
from tuchanka.cluster.state_store.journal import AnyEntry, end_entry, is_readable, read_entry, write_entry
from tuchanka.manage.procedure.members import verify_members
from tuchanka.manage.procedure.record import NodeCopies

Act = Callable[[], Awaitable[object]]
MAINTENANCE = "maintenance mode (no failover)"
STOPPED = "a stopped cluster (no failover)"
LONGEST_ERROR = 200


@dataclass(frozen=True, slots=True)
class Task:
    """One step, with what stays held and the command that goes back if the command is lost in that step.

    A task that ``is_preparation`` changes nothing that would have to be completed.
    A task with its own ``resume`` is continued by that command. See ``OpenChange`` for ``has_control``.
    """

    name: str
    act: Act
    holds: tuple[str, ...] = ()
    undo: Words = ()
    has_control: bool = False
    is_preparation: bool = False
    is_measured: bool = False
    resume: Words = ()


async def _release_nothing() -> bool:
    """Undo nothing after a failure, and return false, so the operation stays unfinished; the default ``release``."""
    return False


async def hold_nothing() -> bool:
    """Return true, "all is cleaned up": the failure handler (``release``) of a procedure that has nothing to undo."""
    return True


@dataclass(frozen=True, slots=True)
class Procedure:
    """A change of ``clusters``, which the command ``resume`` continues from any computer.

    ``entry`` has the kind and name under which the journal knows the change.
    ``find_result`` returns the deployment whose members are verified at the end; a dissolved cluster has none.
    After a failure, ``release`` releases the holds, and says whether that was safe. ``find_rest`` returns what stays
    open after the end or after that release. ``measure`` runs adjacent measured tasks beside the heartbeat.

    A procedure that ``is_urgent`` waits for no silent node, and is recorded only where that can't hinder a repair.
    It adds no line to the nodes' event log, where a recorded change casts doubt on the commits of a promotion.
    """

    entry: AnyEntry
    clusters: tuple[str, ...]
    resume: Words
    tasks: Sequence[Task]
    find_result: Callable[[], Deployment] | None
    release: Callable[[], Awaitable[bool]] = _release_nothing
    find_rest: Callable[[], OpenChange | None] = lambda: None
    measure: Callable[[Act], Awaitable[object]] = lambda act: act()
    is_urgent: bool = False


async def carry_out(deployment: Deployment, procedure: Procedure, progress: Progress) -> None:
    """Run a procedure's tasks, recorded in the journal if possible, then verify the clusters' health.

    An error's hint says what remains, and how to go on.
    """
    if (procedure.is_urgent and not _can_record_urgently(deployment)) or not is_readable(deployment.path):
        await take_tasks(procedure)
    else:
        await _Run(deployment, procedure).take_all()
    if procedure.find_result:
        await verify_members(procedure.find_result(), procedure.clusters, progress)


async def take_tasks(procedure: Procedure, announce: Callable[[Task], Awaitable[None]] | None = None) -> None:
    """Run a procedure's tasks without the journal, as within another change; ``announce`` is called before each."""

    async def take(tasks: Iterable[Task]) -> None:
        for task in tasks:
            if announce:
                await announce(task)
            await task.act()

    for is_measured, tasks in groupby(procedure.tasks, lambda task: task.is_measured):
        act = partial(take, [*tasks])
        await (procedure.measure(act) if is_measured else act())


def _can_record_urgently(deployment: Deployment) -> bool:
    """Say whether an emergency operation may be journalled: in a lab, or with the lock on a majority of the nodes.

    Only then does the next command find the record, whichever machines answer. Adopted clusters never qualify.
    """
    if not isinstance(deployment, Servers):
        return True
    return not deployment.topology.adopted and deployment.hold is not None and deployment.hold.has_majority_of_nodes


class _Run:
    """One command's run of a procedure. ``change`` is its report, and ``earlier`` that of a lost command."""

    def __init__(self, deployment: Deployment, procedure: Procedure) -> None:
        self.folder, self.procedure = deployment.path, procedure
        self.copies = NodeCopies(deployment, procedure.clusters if procedure.is_urgent else ())
        self.earlier = read_entry(self.folder, procedure.entry).report
        user = f"{os.environ.get('SUDO_USER') or getpass.getuser()} on {platform.node()}"
        began = f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S} UTC"
        self.change = OpenChange(
            procedure.entry.subject, procedure.clusters, procedure.resume, user=user, began=began
        )
        self.has_changed = False

    async def take_all(self) -> None:
        """Run the tasks while the nodes' copies of the journal are kept fresh, then send the nodes the outcome."""
        procedure = self.procedure
        try:
            async with self.copies.keep_fresh():
                await self._take_or_release()
        finally:
            left = read_entry(self.folder, procedure.entry).report
            event = str(left or f"the {procedure.entry.subject} has ended")
            await self.copies.send_last("" if procedure.is_urgent else event)

    async def _take_or_release(self) -> None:
        """Run the tasks and record the outcome; after an error, try to release holds such as maintenance mode."""
        procedure = self.procedure
        try:
            await take_tasks(procedure, self._record_task)
        except TuchankaError as error:
            why = f"{error.where and f'{error.where}: '}{error.what}"
            left = self._record_failure(why)
            try:
                if self.has_changed and await procedure.release():
                    left = self._record_rest()
            except TuchankaError as second:
                error.hint = "; ".join(filter(None, (error.hint, f"going back has failed, too ({second.what})")))
            if left and self.has_changed:
                error.hint = "; ".join(filter(None, (error.hint, f"the {left.subject} stays open: {left.advise()}")))
            raise
        except BaseException:
            self._record_failure("its command was interrupted")
            raise
        self._record_rest()

    async def _record_task(self, task: Task) -> None:
        """Record in the journal and on the nodes that a task begins, with the commands that resume or undo it.

        Its ``holds`` are what an interruption would leave in place, such as maintenance mode.
        """
        before = self.change
        self.change = replace(
            before,
            step=task.name,
            resume=task.resume or before.resume,
            holds=task.holds,
            undo=task.undo,
            has_control=task.has_control,
        )
        if self.earlier and not self.has_changed:  # the holds of a lost command last until a task has ended them
            holds = tuple(dict.fromkeys((*self.earlier.holds, *task.holds)))
            has_control, undo = self.earlier.has_control or task.has_control, task.undo or self.earlier.undo
            self.change = replace(self.change, holds=holds, has_control=has_control, undo=undo)
        self.has_changed |= not task.is_preparation
        self._write_report(self.change)
        if self.procedure.is_urgent:
            await self.copies.send_urgently()
        else:
            await self.copies.send("" if before.step else str(self.change))

    def _record_failure(self, why: str) -> OpenChange | None:
        """Record the change as unfinished, unless this run has changed nothing; return the report that stays."""
        # A quoted command in the error would pass for the remedy.
        self.change = replace(self.change, error=" ".join(why.replace("'", '"').split())[:LONGEST_ERROR])
        left = self.change.abandon() if self.has_changed else self.earlier
        self._write_report(left)
        return left

    def _record_rest(self) -> OpenChange | None:
        """Close the operation's journal entry and return None, or record and return what a later command must do."""
        change, rest = self.change, self.procedure.find_rest()
        rest = rest and replace(rest, user=change.user, began=change.began, error=change.error)
        if rest:
            self._write_report(rest)
        else:
            end_entry(self.folder, self.procedure.entry)
        return rest

    def _write_report(self, report: OpenChange | None) -> None:
        write_entry(self.folder, replace(read_entry(self.folder, self.procedure.entry), report=report))
