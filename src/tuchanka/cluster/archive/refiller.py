"""Carries out the recovery of one instance's data: verifies, builds and swaps. The stack stops and starts it."""

from dataclasses import dataclass, field, replace
from functools import partial

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError
from tuchanka.cluster.archive import ownership
from tuchanka.cluster.archive.copies import put_others_aside
from tuchanka.cluster.archive.placement import add_known_timelines, describe_place
from tuchanka.cluster.archive.refill import PlannedRefill
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.machines.base import Node
from tuchanka.node.archive.aside import discard_aside
from tuchanka.node.archive.attempts import check_files, try_backups
from tuchanka.node.archive.resolve import resolve_target
from tuchanka.node.archive.restore import Recovered, publish_recovery, put_old_data_back, refill
from tuchanka.node.archive.successor import build_successor, swap_in
from tuchanka.node.archive.target import RecoveryPoint
from tuchanka.node.postgres.data_files import handle
from tuchanka.topology.instance import Instance


@dataclass(slots=True)
class Refiller:
    """The recovery of an ``instance``, which has only the nodes that answer.

    Until it ``has_touched_data``, the instance can be started again as it was.
    """

    deployment: Deployment
    instance: Instance
    planned: PlannedRefill
    warnings: list[str] = field(default_factory=list)
    has_touched_data: bool = False
    _built: Recovered | None = None

    @property
    def _machine(self) -> Node:
        """The node on which the data is recovered."""
        return self.deployment.machine(self.planned.refill.node)

    @property
    def _point(self) -> RecoveryPoint:
        """The backup and the target of the planned recovery."""
        assert self.planned.point is not None  # noqa: S101 - only a dry run leaves a target unresolved
        return self.planned.point

    async def verify(self, note: Note) -> None:
        """Verify the archived files that the recovery needs, and update the plan to the backup that has passed."""
        checked = await check_files(self._machine, self.instance.paths, self._point, note)
        self.planned = replace(self.planned, point=checked.point)
        self.warnings += checked.warnings

    async def build(self, note: Note) -> Recovered:
        """Recover the archive into a directory beside the old data, and return what was recovered.

        An earlier result is reused, unless a failover has taken its timeline ID meanwhile.
        """
        place, is_foreign = self.planned.place, bool(self.planned.source)
        assert place is not None  # noqa: S101 - a recovery in place builds nothing
        if place.kind == "aside":
            await discard_aside(self._machine, describe_place(self.instance, place.node))
        while True:
            point = self._built.point if self._built else self._point
            point = await add_known_timelines(self.deployment, self.instance, point)
            if self._built and self._built.way.timeline > point.newest_timeline:
                return self._built
            self._built = await build_successor(self._machine, place, point, note, is_foreign=is_foreign)

    async def replace_data(self, note: Note) -> Recovered:
        """Replace the data of the stopped copy with the data from the archive, and return what was recovered.

        The new data is built beside the old data and swapped in, or overwrites it if the plan has no place for it.
        A recovery from another deployment's archive also gives the instance a new archive.
        """
        machine, instance, source = self._machine, self.instance, self.planned.source
        if self._point.target.kind == "latest" and not source:  # the archive has grown until the primary's stop
            self.planned = replace(
                self.planned, point=await resolve_target(machine, instance.paths, self._point.target, note)
            )
        recovered = await self.build(note) if self.planned.place else None
        self.has_touched_data = True
        if source:
            await ownership.switch_archive(self.deployment, instance, source)
        if recovered and self.planned.place:
            await swap_in(machine, self.planned.place, note)
        else:
            recovered = await self._overwrite(note)
        # The data is recovered even if nothing can be written. The keeper tries again, and raises the alarm.
        if source and (problem := await ownership.create_archive(machine, instance.name, is_running=False)):
            self.warnings.append(f"nothing is archived, because the new archive can't be created: {problem}")
        else:
            await publish_recovery(machine, instance.paths, recovered, note)
        if self.planned.refill.alone:
            await put_others_aside(self.deployment, instance, machine.name)
        return recovered

    async def _overwrite(self, note: Note) -> Recovered:
        """Recover over the instance's own data directory, trying backup after backup; return what was recovered.

        A partial copy beside the data is deleted first. After a failure, old data that was moved aside is put back.
        """
        machine, paths = self._machine, self.instance.paths
        await discard_aside(machine, describe_place(self.instance, machine.name))
        attempt = partial(refill, machine, paths, self.instance.port, note=note, is_foreign=bool(self.planned.source))
        try:
            point = await add_known_timelines(self.deployment, self.instance, self._point)
            return await try_backups(machine, paths, point, attempt, note)
        except (DeploymentError, CommandFailed, DeadlineExceeded):
            await put_old_data_back(machine, paths)  # an interrupted run may have set that data aside
            raise

    async def delete_old_data(self) -> None:
        """Delete the replaced data, and the directory in which the new copy was built."""
        await handle(self._machine, self.instance.paths, "drop-old")
        if self.planned.place:
            await discard_aside(self._machine, self.planned.place)
