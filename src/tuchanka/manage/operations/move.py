"""Moves databases to another instance or version while they serve, and moves them back."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

from tuchanka.base.advice import Words
from tuchanka.base.errors import InputError
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.logical_slots import refuse_leaving_slots
from tuchanka.cluster.open_changes import OpenChange
from tuchanka.cluster.recording import record_nodes
from tuchanka.cluster.state_store.journal import MoveEntry, UpgradeEntry, read_entry
from tuchanka.manage.moves import engine, record
from tuchanka.manage.moves.engine import Handed
from tuchanka.manage.moves.guards import refuse_lockout
from tuchanka.manage.moves.plan import begin_move, find_request
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.side import in_other_version, side_of
from tuchanka.manage.operations.archive import archive_last_wal
from tuchanka.manage.procedure.tasks import MAINTENANCE, Act, Procedure, Task, carry_out
from tuchanka.manage.upgrade import in_place, logical, vip_exchange
from tuchanka.manage.upgrade.new_version import remove_servers

REPLICATING = ("a block on DDL", "replication slots")
"""What a move holds on the side that serves."""


@dataclass(slots=True)
class Moving:
    """One command's work on a move. A cutover changes the ``deployment``; ``handed`` is that cutover's result."""

    deployment: Deployment
    move: Move
    progress: Progress
    handed: Handed | None = None

    @property
    def entry(self) -> MoveEntry | UpgradeEntry:
        """The kind and name of the change in the journal."""
        return UpgradeEntry(self.move.name) if self.move.upgrades else MoveEntry(self.move.name)

    @property
    def clusters(self) -> tuple[str, ...]:
        """The names of the clusters that take part."""
        topology = self.deployment.topology
        return tuple(sorted({topology.cluster_with_instance(name).name for name in self.move.instances}))

    def describe(self, resume: Words, tasks: Sequence[Task], *, is_copying: bool = False) -> Procedure:
        """Return the procedure of these tasks, which the command ``resume`` continues after an interruption.

        If it ``is_copying``, a failure ends a move whose first copy can't resume.
        """
        release = partial(self._release, is_copying=is_copying)
        return Procedure(self.entry, self.clusters, resume, tasks, lambda: self.deployment, release, self._find_rest)

    def make_task(self, name: str, act: Act) -> Task:
        """Return a task of the move that runs while replication goes on, with the command that undoes it."""
        is_moved = self.move.serving == self.move.target or self.move.state in {"handing over", "swapping"}
        return Task(name, act, REPLICATING, ("move", "back" if is_moved else "finish", self.move.name))

    def make_cutover_task(self, name: str, act: Act, *, is_in_place: bool) -> Task:
        """Return the cutover's task; ``is_in_place``: the port or VIPs change sides, in maintenance mode."""
        holds = (MAINTENANCE if is_in_place else "closed databases", *REPLICATING)
        return Task(name, act, holds, ("move", "back", self.move.name), has_control=is_in_place)

    async def settle(self) -> None:
        """Complete or roll back an interrupted cutover, if there is one, and update ``move`` and ``deployment``."""
        if place := in_place.endpoint_of(self.deployment, self.move):
            self.deployment, self.move = await in_place.settle(self.deployment, self.move, place, self.progress)
        else:
            self.move = await engine.settle(self.deployment, self.move)

    async def copy(self, *, by_files: bool = False) -> None:
        """Copy until the subscriber is complete; ``by_files`` begins with a physical copy of the data files."""
        if self.move.upgrades:
            self.move = await logical.ensure(self.deployment, self.move, self.progress)
        if by_files and not self.move.timelines:
            self.move = await logical.copy_data_files(self.deployment, self.move, self.progress)
        self.move = await engine.follow(self.deployment, self.move, self.progress)

    async def hand_over(self, budget_s: float) -> None:
        """Cut over to the subscriber within ``budget_s`` of downtime, and store the result in ``handed``."""
        deployment, move, progress = self.deployment, self.move, self.progress
        if move.upgrades:
            await archive_last_wal(deployment, move.name, progress)
        if endpoint := in_place.endpoint_of(deployment, move):
            self.deployment, self.move, gap_s = await in_place.hand(deployment, move, endpoint, budget_s, progress)
            self.handed = Handed(gap_s, 0, ())
        else:
            self.move, self.handed = await engine.hand(deployment, move, budget_s, progress)

    async def compare(self) -> None:
        """After a cutover that swapped the port or VIPs, record the nodes' files and compare both sides' rows.

        The result goes into ``handed``. Any other cutover has compared the rows itself.
        """
        deployment = self.deployment
        if self.handed and in_place.endpoint_of(deployment, self.move):
            for name in self.clusters:
                await record_nodes(deployment, deployment.topology.cluster(name))
            self.handed = Handed(
                self.handed.gap_s, *await engine.compare_served(deployment, self.move, self.progress)
            )

    async def finish(self) -> None:
        """End the database move or upgrade: remove the side that doesn't serve, and the replication's objects."""
        with self.progress.step("finish", self.move.name) as note:
            await (logical.finish if self.move.upgrades else engine.finish)(self.deployment, self.move, note)

    async def _release(self, *, is_copying: bool) -> bool:
        """After a failure, end a move whose first copy can't resume; return false if a cutover is left half done."""
        move = record.known(self.deployment.path, self.move.name)
        if move is None:  # the rehearsal of an upgrade has failed
            both = logical.versions(self.deployment, self.move)
            await remove_servers(self.deployment, in_other_version(both.serving, both.following.postgresql))
            return True
        self.move = move
        if is_copying and move.state == "copying" and not (move.timelines or move.handed_at):
            await self.finish()
        return move.state in {"copying", "following"}

    def _find_rest(self) -> OpenChange | None:
        """Return the journal's entry for what is left to do of the move, or None if the move has ended."""
        move = record.known(self.deployment.path, self.move.name)
        if move is None:
            return None
        start, cut, back, finish = (("move", verb, move.name) for verb in ("start", "cut", "back", "finish"))
        is_moved = move.serving == move.target
        if move.state == "copying":
            undo = () if is_moved else finish
            return OpenChange(self.entry.subject, self.clusters, start, undo, REPLICATING, "unfinished", step="copy")
        ways = (finish, back) if is_moved else (cut, finish)
        return OpenChange(self.entry.subject, self.clusters, *ways, REPLICATING, "waiting")


async def start_move(deployment: Deployment, what: str, to: str | None, progress: Progress) -> Move:
    """Copy ``what`` to the instance ``to``, or resume the copy, until the target replicates from the source.

    Raises:
        InputError: the move is new, and ``to`` is missing.
    """
    move = record.known(deployment.path, what)
    if move is None:
        if to is None:
            raise InputError("no target instance", where=what, hint="pass --to INSTANCE")
        with progress.step("rehearse", what):
            move = await begin_move(deployment, await find_request(deployment, what, to))
    moving = Moving(deployment, move, progress)
    await carry_out(deployment, describe_start(moving), progress)
    return moving.move


def describe_start(moving: Moving) -> Procedure:
    """Return the resumable tasks of ``move start``: resolve any interrupted cutover, then copy the databases."""
    tasks = moving.make_task("settle", moving.settle), moving.make_task("copy", moving.copy)
    return moving.describe(("move", "start", moving.move.name), tasks, is_copying=True)


async def settle_move(deployment: Deployment, move: Move, progress: Progress) -> tuple[Deployment, Move]:
    """Complete or roll back an interrupted cutover before ``move finish``; return the updated deployment and move."""
    moving = Moving(deployment, move, progress)
    earlier = read_entry(deployment.path, moving.entry).report
    resume = earlier.resume if earlier else ("move", "finish", move.name)
    procedure = moving.describe(resume, [moving.make_task("settle", moving.settle)])
    await carry_out(deployment, replace(procedure, find_result=None), progress)
    return moving.deployment, moving.move


async def cut_over(
    deployment: Deployment,
    what: str,
    budget_s: float,
    progress: Progress,
    *,
    back: bool = False,
    take_vip: bool = False,
) -> Moving:
    """Switch the clients of the move ``what`` to its target, or with ``back`` to its source, and compare the rows.

    Does nothing if that side serves already. ``take_vip`` also exchanges the instances' VIPs. The result has the
    downtime and the comparison in ``handed``. Raises ``DeadlineExceeded`` if the downtime would exceed ``budget_s``;
    the same side then keeps serving.
    """
    moving = Moving(deployment, record.find(deployment.path, what), progress)
    await carry_out(deployment, describe_cutover(moving, budget_s, back=back, take_vip=take_vip), progress)
    return moving


def describe_cutover(moving: Moving, budget_s: float, *, back: bool, take_vip: bool) -> Procedure:
    """Return the resumable tasks of ``move cut``, or with ``back`` of ``move back``: cut over, then compare rows.

    ``budget_s`` limits the write downtime. With ``take_vip`` the two instances also exchange their VIPs.
    """

    async def hand_over() -> None:
        deployment, move = moving.deployment, moving.move
        if move.serving == (move.source if back else move.target):
            return
        serving = await side_of(deployment, move.serving)
        await refuse_leaving_slots(serving.machine, serving.instance, move.databases)
        if not back and not move.upgrades:
            refuse_lockout(deployment.topology, move)
            moving.move = replace(move, vips=await vip_exchange.vip_pairs(deployment, move) if take_vip else {})
        await moving.hand_over(budget_s)

    name, is_in_place = moving.move.name, moving.move.upgrades or (bool(moving.move.vips) if back else take_vip)
    undo = () if back else ("move", "back", name)
    tasks = (
        moving.make_task("settle", moving.settle),
        moving.make_cutover_task("cutover", hand_over, is_in_place=is_in_place),
        moving.make_task("compare", moving.compare),
    )
    resume = (
        "move",
        "back" if back else "cut",
        name,
        "--budget",
        f"{budget_s:g}",
        *["--take-vip"] * (take_vip and not back),
    )
    return moving.describe(resume, [replace(task, undo=undo) for task in tasks])


async def finish_move(deployment: Deployment, move: Move, progress: Progress) -> None:
    """End a database move that has no cutover in progress, and remove the side that doesn't serve."""
    await carry_out(deployment, describe_finish(Moving(deployment, move, progress)), progress)


def describe_finish(moving: Moving) -> Procedure:
    """Return the resumable task of ``move finish``, which drops the inactive side and ends the replication."""
    resume, tasks = ("move", "finish", moving.move.name), [Task("finish", moving.finish, REPLICATING)]
    return Procedure(moving.entry, moving.clusters, resume, tasks, lambda: moving.deployment)
