"""Orders the steps of a change that moves the witness or the archive. Pure.

The vote moves first, because a cluster with a dead witness can't fail over, and the archive's copy may take hours.
The nodes learn of the new repository host only when it has the whole archive. The old machines leave last.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from tuchanka.cluster.contract.stack import stacks_of
from tuchanka.manage.apply.planning import host_moves
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.step import Step
from tuchanka.node.archive.paths import SETTINGS
from tuchanka.services import registry
from tuchanka.services.monitor import is_monitor_file
from tuchanka.topology.types import Topology

UPDATES = frozenset({"supply", "give secrets", "update", "update rules"})


def order_steps(plan: Plan, earlier: Sequence[Topology], now: Topology, steps: Sequence[Step]) -> Sequence[Step]:
    """Return the ordinary steps of a change together with the steps of its moves."""
    if not host_moves.has_moves(earlier, now):
        return steps
    former = host_moves.list_former_witnesses(earlier, now)
    ordered = [step for step in steps if step.action == "make"]
    ordered += (Step("readdress", name) for name in host_moves.list_readdressed(earlier, now))
    rest = [step for step in steps if step.action not in {"make", "retire", *UPDATES}]
    if host_moves.is_witness_moved(earlier, now):
        ordered += _plan_votes(plan, now, rest)
        rest = [step for step in rest if step.action != "reload stack"]
    ordered += (step for step in steps if step.action in UPDATES)
    ordered += (Step("end vote", name) for name in former)
    last = []
    for step in rest:
        if step.action not in {"write", "equip"}:
            last.append(step)
            continue
        of_services = _list_service_files((*earlier, now), step.where)
        of_services |= {*step.subjects} - {*plan.asked.get(step.where, ())}  # secrets
        kept = _list_stack_files(earlier, step.where) if step.where in former else set()
        early = tuple(path for path in step.subjects if path not in {*of_services, *kept})
        if early:
            ordered.append(Step("write", step.where, subjects=early))
        if late := tuple(path for path in step.subjects if path in of_services):
            last.append(replace(step, subjects=late))
    ordered += _plan_archive(plan, earlier, now, last)
    gone = {*former, *(step.where for step in steps if step.action == "retire")}
    return [*ordered, *(Step("retire", name) for name in sorted(gone) if not now.has_machine(name))]


def _list_service_files(topologies: Sequence[Topology], machine: str) -> set[str]:
    having = (topology for topology in topologies if topology.has_machine(machine))
    paths = {path for topology in having for path in registry.files(topology, machine)}
    return {SETTINGS, *(path for path in paths if not is_monitor_file(path))}


def _list_stack_files(topologies: Sequence[Topology], machine: str) -> set[str]:
    """Return the stacks' files on a former witness; other deployments may still need its quorum server."""
    having = (topology for topology in topologies if topology.has_machine(machine))
    return {path for was in having for stack in stacks_of(was) for path in stack.render_files(was, machine)}


def _plan_votes(plan: Plan, now: Topology, steps: Sequence[Step]) -> Iterator[Step]:
    for cluster in now.clusters:
        if cluster.witness and cluster.name not in {*plan.new, *plan.idle}:
            reloads = (step for step in steps if (step.action, step.where) == ("reload stack", cluster.name))
            yield Step("move vote", cluster.name, subjects=tuple(path for step in reloads for path in step.subjects))


def _plan_archive(plan: Plan, earlier: Sequence[Topology], now: Topology, steps: Sequence[Step]) -> Sequence[Step]:
    if not (now.archive and now.archive.host and host_moves.is_archive_moved(earlier, now)):
        return steps
    first = Step("abandon archive" if host_moves.are_backups_lost(plan) else "copy archive", now.archive.host)
    running = (cluster for cluster in now.clusters if cluster.name not in {*plan.new, *plan.idle})
    checks = (
        Step("check archive", cluster.name, instance.name)
        for cluster in running
        for instance in cluster.instances
        if instance.archive
    )
    return [first, *steps, *checks]
