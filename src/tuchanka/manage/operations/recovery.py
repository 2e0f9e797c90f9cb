"""Recovers live instances from the archive: to an earlier time (PITR), or after a total loss."""

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

from tuchanka.base.advice import Words
from tuchanka.base.waiting import apart, together
from tuchanka.cluster.archive import ownership, refill
from tuchanka.cluster.archive.copies import leave_nodes_out
from tuchanka.cluster.archive.placement import describe_place
from tuchanka.cluster.archive.refill import PlannedRefill, RecoveryOptions, list_external_effects
from tuchanka.cluster.archive.refiller import Refiller
from tuchanka.cluster.archive.targets import archive_current_wal
from tuchanka.cluster.contract.restore import PlannedStep
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.data_choice import record_data_choice
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.power import switch_on
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.state_store.journal import RecoveryEntry, read_entry, write_entry
from tuchanka.machines.base import make_ready
from tuchanka.manage.databases.kept_logins import Roles, keep_logins, read_old_roles
from tuchanka.manage.databases.passwords import read_passwords
from tuchanka.manage.moves import record
from tuchanka.manage.moves.engine import end_revived
from tuchanka.manage.moves.guards import must_not_undo_hand_over
from tuchanka.manage.operations.restore import RestorePlan, RestoreRequest, restore_copies
from tuchanka.manage.operations.up import prepare_boot
from tuchanka.manage.procedure.owed import note_owed
from tuchanka.manage.procedure.tasks import Procedure, Task, carry_out
from tuchanka.migrations.servers.older_nodes import prepare_start
from tuchanka.node.archive.aside import Aside, discard_aside
from tuchanka.node.archive.owner import StoredArchive
from tuchanka.node.archive.restore import Recovered
from tuchanka.node.archive.target import LATEST, RecoveryPoint, Target
from tuchanka.node.postgres.data_files import handle
from tuchanka.node.postgres.psql import psql
from tuchanka.stacks.common.own_objects import list_own_roles
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

FIRST_COMMIT = "set synchronous_commit = local;\nselect from pg_current_xact_id();"
"""Marks in the WAL when the new timeline began to serve, which a later recovery to a time needs to know."""
BUILDING = ("disk space for a second copy", "paused healing")
"""What a recovery holds while the instance serves."""


@dataclass(frozen=True, slots=True)
class RecoveryPlan:
    """The ``copies`` to recover and promote, up to ``target`` or, after a total loss, to the end of the archive.

    ``outside`` says what doesn't go back with them. The cluster is recovered without the nodes that are ``away``.
    """

    cluster: Cluster
    copies: tuple[PlannedRefill, ...]
    target: Target | None = None
    options: RecoveryOptions = refill.DEFAULT_OPTIONS
    outside: tuple[str, ...] = ()
    away: tuple[str, ...] = ()
    is_forced: bool = False

    @property
    def points(self) -> Mapping[str, RecoveryPoint]:
        """Where the recovery of each instance will end."""
        return {copy.refill.instance: copy.point for copy in self.copies if copy.point}

    @property
    def sources(self) -> Mapping[str, StoredArchive]:
        """The archive of each instance that is not restored from its own archive."""
        return {copy.refill.instance: copy.source for copy in self.copies if copy.source}

    @property
    def discards(self) -> str:
        """A description of the data that the recovery discards, and of its risks."""
        discards = "; ".join(filter(None, (copy.discards for copy in self.copies)))
        return discards or "all changes that are not in the archive"

    @property
    def steps(self) -> tuple[PlannedStep, ...]:
        """The plan as ``--dry-run`` and ``--json`` show it."""
        return tuple(_list_steps(self))


def _list_steps(plan: RecoveryPlan) -> Iterator[PlannedStep]:
    """Yield a recovery's steps. Scripts rely on their order, so the preparation is only in the first step's text."""
    names = " and ".join(copy.refill.instance for copy in plan.copies)
    preparations = (f"{text}, then " for copy in plan.copies if (text := _describe_preparation(copy, plan.options)))
    yield PlannedStep("stop-cluster", "", f"{''.join(preparations)}stop {names} on every node")
    for name, source in plan.sources.items():
        yield PlannedStep(
            "begin-archive", name, f"{name}: only read the archive {source.path}, and begin a new archive"
        )
    for copy in plan.copies:
        name, node, until = copy.refill.instance, copy.refill.node, plan.target or LATEST
        action = f"restore {node} from the archive"
        if copy.is_built_first:
            action = f"swap the data on {node} for that copy"
        elif copy.place and copy.place.kind == "aside":
            action = f"swap the data on {node} for the temporary server's copy"
        loss = f"; this gives up {copy.discards}" if copy.discards else ""
        yield PlannedStep("refill", name, f"{name}: {action} up to {until}{loss}")
    yield PlannedStep(
        "start-cluster", "", f"start {names} on the restored node, and rebuild the standbys from that node"
    )


def _describe_preparation(copy: PlannedRefill, options: RecoveryOptions) -> str:
    """Return the words for what a recovery does before it stops the instance, or "" if nothing."""
    if copy.place and copy.is_built_first:
        made = "take the temporary server's copy" if copy.place.kind == "aside" else "recover and verify a copy"
        return f"{made} of {copy.refill.instance} on {copy.place.node}"
    return f"verify the backup and the WAL of {copy.refill.instance}" * (
        copy.is_verified and not options.stops_clients
    )


async def plan_total_loss(
    deployment: Deployment, cluster: Cluster, progress: Progress, *, force: bool = False, paths: Collection[str] = ()
) -> RecoveryPlan:
    """Power the machines on, and plan the restore from the archive of a cluster that has lost all its data.

    ``paths`` select the archives to read. Raises ``RestoreRefused`` if several archives may be meant, or if a node
    still has data, unless ``force`` discards that.
    """
    await prepare_boot(deployment, cluster, progress)
    away: tuple[str, ...] = ()
    if stack_of(cluster).plans_restores:  # see plan_swap
        away = await switch_on(deployment, cluster)
    else:
        await together(*map(make_ready, deployment.machines_of((cluster,))))
    reachable = [leave_nodes_out(instance, away) for instance in cluster.instances]
    sources = await ownership.find_foreign_sources(deployment, reachable, paths)
    planned = await refill.plan_total_loss(deployment, cluster, progress, force=force, sources=sources, away=away)
    return RecoveryPlan(cluster, planned, away=away, is_forced=force)


async def plan_point_in_time(
    deployment: Deployment,
    instance: Instance,
    target: Target,
    options: RecoveryOptions,
    progress: Progress,
    *,
    dry_run: bool = False,
) -> RecoveryPlan:
    """Plan the point-in-time recovery of a whole instance; change no data."""
    cluster, path = deployment.topology.cluster_with_instance(instance.name), options.archive_path
    options = options.settle_stop(target)
    if replace(target, backup="") != LATEST:
        must_not_undo_hand_over(record.read_all(deployment.path), instance.name, target.at)
    source = (await ownership.find_foreign_sources(deployment, [instance], [path]) if path else {}).get(instance.name)
    planned = await refill.plan_point_in_time(
        deployment, instance, target, options, progress, dry_run=dry_run, source=source
    )
    outside = (
        await list_external_effects(deployment.machine(planned.primary), instance.port) if planned.primary else ()
    )
    return RecoveryPlan(cluster, (planned,), target, options, outside)


async def recover_from_archive(
    deployment: Deployment, plan: RecoveryPlan, progress: Progress
) -> dict[str, Recovered]:
    """Carry out a recovery, wait until the standbys stream, and return the result for each instance."""
    results: dict[str, Recovered] = {}
    await carry_out(deployment, describe_recovery(deployment, plan, progress, results.update), progress)
    return results


class _Recovering:
    """The tasks of one recovery."""

    def __init__(self, deployment: Deployment, plan: RecoveryPlan, progress: Progress) -> None:
        """Prepare the tasks of a recovery from the archive, and note whether an earlier run left servers stopped."""
        cluster, refills = plan.cluster, [copy.refill for copy in plan.copies]
        self.deployment, self.plan, self.progress = deployment, plan, progress
        self.swap = stack_of(cluster).plan_swap(deployment, cluster, refills, plan.away)
        self.refillers = [
            Refiller(deployment, leave_nodes_out(cluster.instance(copy.refill.instance), plan.away), copy)
            for copy in plan.copies
        ]
        self.results: dict[str, Recovered] = {}
        self.old_roles: dict[str, Roles] = {}
        self.passwords = {refiller.instance.name: read_passwords(refiller.instance) for refiller in self.refillers}
        earlier = read_entry(deployment.path, RecoveryEntry(cluster.name)).report
        self.was_left_stopped = bool(earlier and earlier.has_control)
        self.has_stopped = False

    def record_promotion(self, *, is_promoted: bool) -> None:
        """Record in the journal whether the recovered data serves, which decides what a later cleanup deletes."""
        entry = read_entry(self.deployment.path, RecoveryEntry(self.plan.cluster.name))
        write_entry(self.deployment.path, replace(entry, is_promoted=is_promoted))

    async def check(self) -> None:
        """Refuse a cluster that would not promote the recovered data, and let the migrations prepare its start."""
        await self.swap.check()
        await prepare_start(self.deployment, self.plan.cluster, self.plan.away)

    async def prepare(self) -> None:
        """Verify the backups, and recover the copies that the plan builds beside the old data."""
        self.record_promotion(is_promoted=False)
        for refiller in self.refillers:
            if refiller.planned.is_verified:
                with self.progress.step("check files", refiller.instance.name) as note:
                    await refiller.verify(note)
            if refiller.planned.is_built_first:
                with self.progress.step("build", refiller.planned.refill.node) as note:
                    await refiller.build(note)

    async def stop(self) -> None:
        """Stop the instances' servers; before a PITR, first archive their current WAL, or warn if that fails."""
        for refiller in self.refillers if self.plan.target else ():  # the discarded commits stay in the archive
            with self.progress.step("push", refiller.instance.name) as note:
                if failure := await archive_current_wal(self.deployment, refiller.instance, note):
                    refiller.warnings.append(f"{failure}, so its commits can't be recovered any more")
            if primary := refiller.planned.primary:
                machine = self.deployment.machine(primary)
                self.old_roles[refiller.instance.name] = await read_old_roles(machine, refiller.instance)
        self.has_stopped = True
        await self.swap.stop(self.progress)

    async def recover(self) -> None:
        """Replace the data of each future primary by the recovered data, promote it, and commit once."""
        for refiller in self.refillers:
            copy = refiller.planned
            with self.progress.step("swap" if copy.is_built_first else "refill", copy.refill.node) as note:
                self.results[refiller.instance.name] = await refiller.replace_data(note)
            await record_data_choice(self.deployment.machine(copy.refill.node), refiller.instance.name)
        await self.swap.promote(self.progress)
        for refiller in self.refillers:
            instance, primary = refiller.instance, self.deployment.machine(refiller.planned.refill.node)
            await psql(primary, instance.port, FIRST_COMMIT)
            old, passwords = self.old_roles.get(instance.name, {}), self.passwords[instance.name]
            own_roles = list_own_roles(self.plan.cluster)
            refiller.warnings += await keep_logins(primary, instance, old, passwords, own_roles)

    async def rebuild(self, report: Callable[[dict[str, Recovered]], object]) -> None:
        """Delete the old data, rebuild the standbys, and pass each instance's result to ``report``."""
        self.record_promotion(is_promoted=True)
        with self.progress.step("delete old data", self.plan.cluster.name):
            await together(*(refiller.delete_old_data() for refiller in self.refillers))
        await self.swap.rebuild(self.progress)
        for refiller in self.refillers:
            name, result = refiller.instance.name, self.results[refiller.instance.name]
            revived = await end_revived(self.deployment, name) if self.plan.target else ()
            report({name: replace(result, warnings=(*result.warnings, *refiller.warnings, *revived))})

    async def release(self) -> bool:
        """After a failed recovery, restart the untouched servers if possible; say whether nothing is left to resume.

        False if servers stay stopped, or a partly recovered data directory is left, which the next run continues.
        """
        is_stopped = not await self._resume_service() if self.has_stopped else self.was_left_stopped
        places = [copy.place for copy in self.plan.copies if copy.place and copy.place.kind == "recovered"]
        return not (is_stopped or any(await together(*(_is_begun(self.deployment, place) for place in places))))

    async def _resume_service(self) -> bool:
        """Start the instances again if they were serving, and their data is untouched; say whether they serve."""
        deployment, cluster = self.deployment, self.plan.cluster
        if any(refiller.has_touched_data or not refiller.planned.primary for refiller in self.refillers):
            return False
        cold = await stack_of(cluster).plan_cold_start(deployment, cluster, "restore", self.progress)
        if cold and (cold.away or cold.refuse):  # only an administrator may choose among such copies
            return False
        with self.progress.step("resume", cluster.name):
            await restore_copies(deployment, RestorePlan(RestoreRequest(cluster), cold), self.progress)
        entry = read_entry(deployment.path, RecoveryEntry(cluster.name))
        report = entry.report and replace(entry.report, holds=BUILDING, has_control=False)
        write_entry(deployment.path, replace(entry, report=report))
        return True


async def _is_begun(deployment: Deployment, place: Aside) -> bool:
    """Say whether a recovery into this place was begun, as a marker file on the node shows."""
    return not (await deployment.machine(place.node).run(["test", "-e", place.making], check=False)).status


def _format_command(plan: RecoveryPlan) -> Words:
    """Return the arguments of the tuchanka command that repeats this recovery after an interruption."""
    paths = dict.fromkeys(f"--archive-path={source.path}" for source in plan.sources.values())
    if plan.target is None:
        return "restore", plan.cluster.name, "--from-archive", *["--force"] * plan.is_forced, *paths
    switches = (
        "--stop-clients" if plan.options.stops_clients else "--keep-serving",
        *["--in-place"] * plan.options.is_in_place,
    )
    return "archive", "restore", plan.copies[0].refill.instance, *plan.target.format_options(), *switches, *paths


def describe_recovery(
    deployment: Deployment, plan: RecoveryPlan, progress: Progress, report: Callable[[dict[str, Recovered]], object]
) -> Procedure:
    """Return the procedure of a recovery; ``report`` gets the result for each instance."""
    cluster, run, stopped = (
        plan.cluster,
        _Recovering(deployment, plan, progress),
        ("stopped servers", "paused healing"),
    )
    restore: Words = ("restore", cluster.name)
    undo = restore if any(copy.refill.has_old_data for copy in plan.copies) else ()
    stop = Task("stop", run.stop, stopped, undo, has_control=True)
    if plan.options.stops_clients:
        preparations = stop, replace(stop, name="build", act=run.prepare)
    else:
        preparations = Task("build", run.prepare, BUILDING, undo), stop
    # Clients write again by then, so the recovery must not be repeated.
    finish = (*restore, *["--force"] * stack_of(cluster).plans_restores)
    tasks = (
        Task("check", run.check, undo=undo, is_preparation=True),
        *preparations,
        replace(stop, name="recover", act=run.recover),
        Task("rebuild", partial(run.rebuild, report), ("stopped standbys",), has_control=True, resume=finish),
    )
    return Procedure(
        RecoveryEntry(cluster.name), (cluster.name,), _format_command(plan), tasks, lambda: deployment, run.release
    )


async def discard_successors(deployment: Deployment, cluster: Cluster) -> None:
    """Delete the data directories that an abandoned PITR has built beside the live data, or has replaced.

    A node on which that fails gets a warning at the end of the command.
    """
    entry = read_entry(deployment.path, RecoveryEntry(cluster.name))

    async def discard(place: Aside) -> None:
        machine = deployment.machine(place.node)
        if entry.is_promoted and await _is_begun(deployment, place):
            await handle(machine, place.original, "drop-old")
        await discard_aside(machine, place)

    if entry.report:
        places = (describe_place(instance, node) for instance in cluster.instances for node in instance.nodes)
        _, failures = await apart(*map(discard, places))
        note_owed(
            *(
                f"a recovered copy may be left ({error}): run 'tuchanka archive discard INSTANCE NODE'"
                for error in failures
            )
        )
