"""Decides whether the witness's vote or the archive moves to another machine, and what that requires. Pure.

``earlier`` are the last applied topology and those of unfinished changes, so a move can be finished or undone.
"""

import re
from collections.abc import Iterator, Sequence

from tuchanka.base.errors import DeploymentError, Problem
from tuchanka.base.findings import Finding
from tuchanka.cluster.state import ClusterState
from tuchanka.manage.apply.planning.archive_removal import is_first_exchanged
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.wanted import find_impact
from tuchanka.topology.differ import find_key_changes
from tuchanka.topology.endpoint import find_local_address
from tuchanka.topology.types import Topology

MOVE_KEYS = re.compile(r"(witness|services|sites|ssh|archive)\..+|accept_systems|clusters\..+\.proxy\.machines")
"""The keys that may change together with a move."""


class BackupsLost(Problem):
    """The warning that the old repository host can't be read, so the archive moves without its backups."""


def locate_repository(topology: Topology) -> str:
    """Return ``HOST:PATH`` of the archive; empty without a repository host."""
    archive = topology.archive
    return archive.place if archive and archive.host else ""


def is_archive_moved(earlier: Sequence[Topology], desired: Topology) -> bool:
    """Say whether the archive gets another repository host, or another directory there."""
    place = locate_repository(desired)
    return bool(place) and any(
        locate_repository(topology) not in {"", place} and not is_first_exchanged(topology, desired)
        for topology in earlier
    )


def list_readdressed(earlier: Sequence[Topology], desired: Topology) -> list[str]:
    """Return the machines other than nodes, such as the witness, that keep their names but change address."""
    return [
        machine.name
        for machine in desired.machines
        if not desired.is_node(machine.name)
        and any(
            (old.address, find_local_address(old)) != (machine.address, find_local_address(machine))
            for old in (topology.machine(machine.name) for topology in earlier if topology.has_machine(machine.name))
        )
    ]


def list_former_witnesses(earlier: Sequence[Topology], desired: Topology) -> list[str]:
    """Return the machines whose vote another machine takes over."""
    names = {topology.witness.name for topology in earlier if topology.witness}
    return sorted(names - {desired.witness.name}) if desired.witness else []


def is_witness_moved(earlier: Sequence[Topology], desired: Topology) -> bool:
    """Say whether the witness gets another name or address."""
    if desired.witness is None:
        return False
    return bool(list_former_witnesses(earlier, desired)) or desired.witness.name in list_readdressed(earlier, desired)


def has_moves(earlier: Sequence[Topology], desired: Topology) -> bool:
    """Say whether the witness or the backup archive moves, or another machine that is no node changes address."""
    has_new_address = bool(list_readdressed(earlier, desired))
    return has_new_address or is_witness_moved(earlier, desired) or is_archive_moved(earlier, desired)


def refuse_unsafe_move(plan: Plan, earlier: Sequence[Topology], desired: Topology, *, prune: bool) -> None:
    """Refuse to move the witness or the archive without ``prune``, or with changes that need their own order."""
    if not has_moves(earlier, desired):
        return
    for key in (change.key for topology in earlier for change in find_key_changes(topology, desired)):
        if not MOVE_KEYS.fullmatch(key):
            what = "apply can't change this key while it moves the witness or the archive"
            hint = "change it with a separate apply"
            raise DeploymentError(what, where=f"{desired.source}: {key}", hint=hint, code="no-safe-order")
    outdated = (difference for difference in plan.differences if difference.outdated and difference.kind == "file")
    if plan.migrations or any(find_impact(desired, file.where, file.subject).fences for file in outdated):
        what = "the update to this version of tuchanka must come before the move"
        hint = "run apply with the unchanged topology first"
        raise DeploymentError(what, where=desired.source, hint=hint, code="no-safe-order")
    losses = [f"{name} would lose its vote" for name in list_former_witnesses(earlier, desired)]
    if is_archive_moved(earlier, desired):
        is_lost = are_backups_lost(plan)
        losses.append(f"the archive would move to {locate_repository(desired)}{' without its backups' * is_lost}")
    if losses and not prune:
        hint = "pass --prune to confirm the move"
        raise DeploymentError(", and ".join(losses), where=desired.source, hint=hint, code="needs-prune")


def are_backups_lost(plan: Plan) -> bool:
    """Say whether the plan warns that the old repository host can't be read."""
    return any(isinstance(warning, BackupsLost) for warning in plan.warnings)


def find_vote_obstacles(state: ClusterState) -> Iterator[Finding]:
    """Yield why a cluster could not serve without a witness for a moment; the old witness may be dead."""
    for node in state.nodes:
        if node.silent or not (node.online and node.stack_running):
            says = f"{node.name} is not online, and the witness can move only while all nodes vote"
            yield Finding("node-offline", says, subject=node.name)
    if not state.quorum.quorate:
        yield Finding("no-quorum", "no quorum", subject=state.name)
    for instance in state.instances:
        if not instance.primary:
            yield Finding("no-primary", f"{instance.name} has no primary", subject=instance.name)
