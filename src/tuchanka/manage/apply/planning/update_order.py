"""Decides how machines that an earlier version of tuchanka has installed are brought up to date. Pure.

The order keeps old and new nodes compatible: first the secrets that are new, on all machines; then each migration;
then the files of one machine after the other, the primaries' nodes last. Files that need a reload of the whole stack,
or a node's absence, join the steps of a change of the topology, so that the primary moves at most once for them.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.configuration import ChangeImpact
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.wanted import PROGRAMS, find_impact
from tuchanka.topology.types import Topology

RELOAD_UNITS = "systemctl daemon-reload"


def find_outdated_paths(plan: Plan, taken: Iterable[Difference]) -> dict[str, tuple[str, ...]]:
    """Return machine → the outdated files that neither the topology changes nor a migration or PostgreSQL reads.

    The files that an interrupted update has not put in force are included.
    """
    found = {machine: [*paths] for machine, paths in plan.unfinished.items()}
    for difference in taken:
        if difference.outdated and difference.kind in {"file", "programs"} and not difference.instance:
            found.setdefault(difference.where, []).extend(difference.paths or [difference.subject])
    migrated = {path for _, migration in plan.migrations for path in migration.paths}
    return {
        machine: tuple(sorted({*paths} - migrated - {*plan.asked.get(machine, ())}))
        for machine, paths in found.items()
    }


def find_update_impact(topology: Topology, machine: str, path: str) -> ChangeImpact:
    """Return how a newer version of the file is put in force.

    A file that a running stack has read needs the node's absence; a unit's drop-in is for the next start.
    """
    usage = find_impact(topology, machine, path)
    if usage.activation is None and usage.consequence == "stack":
        is_read = topology.is_node(machine) and not path.startswith("/etc/systemd/")
        return replace(usage, activation=RELOAD_UNITS, while_away=is_read)
    return usage


def is_written_alone(usage: ChangeImpact) -> bool:
    """Say whether a machine gets the file by itself, while it serves."""
    return not (usage.together or usage.while_away)


def split_paths(
    topology: Topology, outdated: Mapping[str, Sequence[str]]
) -> tuple[dict[str, tuple[str, ...]], dict[str, dict[str, ChangeImpact]]]:
    """Return machine → the files that it gets by itself, and machine → those that involve its whole cluster."""
    alone, joint = {}, {}
    for machine, paths in outdated.items():
        usages = {path: find_update_impact(topology, machine, path) for path in paths}
        alone[machine] = tuple(path for path, usage in usages.items() if is_written_alone(usage))
        joint[machine] = {path: usage for path, usage in usages.items() if not is_written_alone(usage)}
    return alone, joint


def order_standbys_first(plan: Plan, topology: Topology) -> list[str]:
    """Return the machines in the order of an update: those that are no nodes, then by their number of primaries."""
    primaries = [*plan.primaries.values()]
    names = (machine.name for machine in topology.machines)
    return sorted(names, key=lambda name: (topology.is_node(name), primaries.count(name)))


def find_new_secrets(taken: Iterable[Difference], machine: str) -> tuple[str, ...]:
    """Return the secrets and certificates that the machine's version did not have yet."""
    return tuple(one.subject for one in taken if one.outdated and (one.kind, one.where) == ("secret", machine))


def refuse_mixed_programs(taken: Sequence[Difference], left: Iterable[Difference]) -> None:
    """Raise ``DeploymentError`` if a machine would keep a program that was edited by hand beside newer ones."""
    updated = {difference.where for difference in taken if difference.outdated and difference.kind == "programs"}
    for difference in left:
        if difference.where in updated and difference.subject.startswith(PROGRAMS) and difference.outdated:
            what = f"{difference.subject} was changed by hand, and is incompatible with the programs of this version"
            hint = "use --take-over; the replaced file is kept"
            raise DeploymentError(what, where=difference.where, hint=hint, code="changed-by-hand")
