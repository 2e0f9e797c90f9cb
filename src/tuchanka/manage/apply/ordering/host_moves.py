"""The order of a change that moves the witness or the archive to another machine. Pure.

The vote moves first, because a cluster with a dead witness can't fail over, and the archive's copy may take hours.
The nodes learn of the new repository host only when it has the whole archive. The old machines leave last.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from tuchanka.cluster.contract.stack import stacks_of
from tuchanka.manage.apply.ordering.change import TopologyChange
from tuchanka.manage.apply.planning import host_moves
from tuchanka.manage.apply.steps.base import Step, select_steps
from tuchanka.manage.apply.steps.configuration import ChangeFiles, ReloadStack
from tuchanka.manage.apply.steps.host_moves import (
    AbandonArchive,
    CertifyNewAddress,
    CopyArchive,
    DismissWitness,
    MoveWitnessVote,
    ResumeArchiving,
)
from tuchanka.manage.apply.steps.machines import InstallMachines, RetireMachine
from tuchanka.manage.apply.steps.updates import InstallRequirements, InstallSecrets, UpdatePrograms, UpdateProxyRules
from tuchanka.node.archive.paths import SETTINGS
from tuchanka.services import registry
from tuchanka.services.monitor import is_monitor_file

UPDATES = (InstallRequirements, InstallSecrets, UpdateProxyRules, UpdatePrograms)


def add_host_moves(change: TopologyChange, steps: Sequence[Step]) -> list[Step]:
    """Return the steps, merged with those that move the witness or the archive to another machine, if any moves."""
    earlier, desired = change.earlier, change.desired
    if not host_moves.has_moves(earlier, desired):
        return [*steps]
    former_witnesses = host_moves.list_former_witnesses(earlier, desired)
    removed = {*former_witnesses, *(step.machine for step in select_steps(steps, RetireMachine))}
    return [
        *select_steps(steps, InstallMachines),
        *map(CertifyNewAddress, host_moves.list_readdressed(earlier, desired)),
        *_plan_votes(change, select_steps(steps, ReloadStack)),
        *(step for step in steps if isinstance(step, UPDATES)),
        *map(DismissWitness, former_witnesses),
        *_plan_early_files(change, select_steps(steps, ChangeFiles)),
        *_surround_with_archive_move(change, [*_select_remaining_steps(change, steps)]),
        *(RetireMachine(name) for name in sorted(removed) if not desired.has_machine(name)),
    ]


def _plan_votes(change: TopologyChange, reloads: Sequence[ReloadStack]) -> Iterator[Step]:
    """Yield a step for each running cluster that gives its vote to the witness's new machine, if that moves.

    These steps replace the ``reloads`` of files such as corosync.conf, and write those files themselves.
    """
    if not host_moves.is_witness_moved(change.earlier, change.desired):
        return
    for cluster in change.running_clusters:
        if cluster.witness:
            paths = tuple(path for reload in reloads if reload.cluster == cluster.name for path in reload.paths)
            yield MoveWitnessVote(cluster.name, paths)


def _plan_early_files(change: TopologyChange, steps: Sequence[ChangeFiles]) -> Iterator[Step]:
    """Yield the file-writing steps, reduced to the files that can be written before the archive has moved.

    A former witness's quorum files are left out, too.
    """
    for step in steps:
        skipped = _list_late_paths(change, step) | _list_former_witness_paths(change, step.machine)
        if paths := tuple(path for path in step.paths if path not in skipped):
            yield ChangeFiles(step.machine, paths)


def _select_remaining_steps(change: TopologyChange, steps: Sequence[Step]) -> Iterator[Step]:
    """Yield those of the steps that come after the archive's copy in a move of the witness or the archive.

    Steps that ``add_host_moves`` places elsewhere are dropped. A step that writes files keeps only those that may
    name the new repository host.
    """
    placed: tuple[type[Step], ...] = (InstallMachines, *UPDATES, RetireMachine)
    if host_moves.is_witness_moved(change.earlier, change.desired):
        placed += (ReloadStack,)
    for step in steps:
        if isinstance(step, ChangeFiles):
            late_paths = _list_late_paths(change, step)
            if paths := tuple(path for path in step.paths if path in late_paths):
                yield replace(step, paths=paths)
        elif not isinstance(step, placed):
            yield step


def _list_late_paths(change: TopologyChange, step: ChangeFiles) -> set[str]:
    """Return the paths that must wait for the archive's move, since they may name the new repository host."""
    topologies = (topology for topology in (*change.earlier, change.desired) if topology.has_machine(step.machine))
    service_files = {path for topology in topologies for path in registry.files(topology, step.machine)}
    secrets = {*step.paths} - {*change.plan.asked.get(step.machine, ())}
    return {SETTINGS, *secrets, *(path for path in service_files if not is_monitor_file(path))}


def _list_former_witness_paths(change: TopologyChange, machine: str) -> set[str]:
    """Return the stacks' files if the machine is a former witness. Other deployments may still use them."""
    if machine not in host_moves.list_former_witnesses(change.earlier, change.desired):
        return set()
    topologies = (topology for topology in change.earlier if topology.has_machine(machine))
    rendered = (stack.render_files(topology, machine) for topology in topologies for stack in stacks_of(topology))
    return set().union(*rendered)


def _surround_with_archive_move(change: TopologyChange, steps: Sequence[Step]) -> Sequence[Step]:
    """Return the steps; if the archive moves, preceded by that move and followed by the resumption of archiving."""
    archive = change.desired.archive
    if not (archive and archive.host and host_moves.is_archive_moved(change.earlier, change.desired)):
        return steps
    move = AbandonArchive(archive.host) if host_moves.are_backups_lost(change.plan) else CopyArchive(archive.host)
    resumptions = (
        ResumeArchiving(cluster.name, instance.name)
        for cluster in change.running_clusters
        for instance in cluster.instances
        if instance.archive
    )
    return [move, *steps, *resumptions]
