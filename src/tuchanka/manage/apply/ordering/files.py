"""Selects the files that a change writes on each machine, and what it takes to activate each. Pure."""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import filterfalse

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.configuration import ChangeImpact, configuration_of
from tuchanka.manage.apply.acting.files import RELOAD_UNITS
from tuchanka.manage.apply.ordering.change import TopologyChange
from tuchanka.manage.apply.planning.archive_removal import is_first_exchanged
from tuchanka.manage.apply.planning.host_moves import is_witness_moved
from tuchanka.manage.apply.planning.membership import find_member_changes, list_cluster_versions
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.scope import ANEW
from tuchanka.manage.apply.planning.wanted import find_impact
from tuchanka.manage.apply.steps.base import Step
from tuchanka.manage.apply.steps.configuration import ChangeFiles, ChangeServices
from tuchanka.manage.install.needs import instances_on
from tuchanka.services.proxy.service import PROXY_PATHS
from tuchanka.topology.types import Topology

type Files = Mapping[str, Mapping[str, ChangeImpact]]
"""Machine → path → what it takes to activate that file."""

OWN_SETTINGS = re.compile(r"/etc/tuchanka/.*\.json")
SERVICE_KEYS = frozenset({"members", "services", "proxy", "machine", "repository", "replicas"})
"""The kinds of keys whose change may give a machine other services."""


def select_files(change: TopologyChange) -> Files:
    """Return machine → path → how to activate it, for the files that the change has to write.

    Other steps write PostgreSQL's configuration, and the version updates that one machine can take alone.

    Raises:
        DeploymentError: a machine is unreachable, or nothing can activate one of its files.
    """
    asked = {machine: _select_asked_files(change, machine) for machine in change.plan.asked}
    files = {machine: impacts for machine, impacts in asked.items() if machine not in change.plan.bare}
    for machine, impacts in find_outdated_files(change).items():
        of_cluster = {path: impact for path, impact in impacts.items() if not is_written_alone(impact)}
        files[machine] = of_cluster | files.get(machine, {})
    for cluster in change.running_clusters:
        versions = list_cluster_versions(cluster.name, change.earlier)
        for path in configuration_of(cluster).list_start_files(versions, cluster):  # no running stack may reload it
            for impacts in files.values():
                if path in impacts:
                    impacts[path] = replace(impacts[path], while_away=True)
    return files


def _select_asked_files(change: TopologyChange, machine: str) -> dict[str, ChangeImpact]:
    """Return path → impact of the files and secrets that the topology changes, even if they are written already."""
    paths = change.plan.asked[machine]
    if paths and machine in change.plan.silent:
        what = "is unreachable, so its files can't be changed"
        hint = "run 'tuchanka up' to start it; if it is lost, first replace it (docs/operate.md#replace-a-node)"
        raise DeploymentError(what, where=machine, hint=hint, code="node-unavailable")
    running_instances = {instance.name for instance in instances_on(change.stable, machine)}
    impacts = {}
    for path in paths:
        impact = find_impact(change.desired, machine, path)
        if impact.instance in running_instances:  # ``ConfigureServer`` writes it
            continue
        impacts[path] = ChangeImpact("service") if impact.instance else impact
        if not _can_activate(change, impacts[path]):
            raise DeploymentError(f"apply can't change {path}", where=machine, hint=ANEW)
    for difference in change.taken:
        if (difference.kind, difference.where) == ("secret", machine) and not difference.outdated:
            impacts[difference.subject] = ChangeImpact("service")
    return impacts


def _can_activate(change: TopologyChange, impact: ChangeImpact) -> bool:
    """Say whether ``apply`` can make a changed file, described by its ``impact``, take effect.

    It can if the file has an activation command, or if the change also alters what the file configures: the quorum's
    members, or an optional service such as a proxy.
    """
    earlier, desired = change.earlier, change.desired
    if impact.activation is not None:
        return True
    if impact.of_voters:
        changes_nodes = any(find_member_changes(cluster, earlier).regroups for cluster in change.running_clusters)
        return changes_nodes or is_witness_moved(earlier, desired)
    if impact.consequence == "service":
        changes_services = any(key.kind in SERVICE_KEYS for key in change.changed_keys)
        return changes_services or any(is_first_exchanged(topology, desired) for topology in earlier)
    return False


def find_outdated_paths(plan: Plan, taken: Iterable[Difference]) -> dict[str, tuple[str, ...]]:
    """Return machine → the files to rewrite only because another version of tuchanka has written them.

    ``taken`` are the differences that ``apply`` corrects. Files that an interrupted update has not activated are
    included. PostgreSQL's files, and those that the topology or a migration changes, are not. The settings of
    tuchanka's own programs are written twice instead, because a new program may be unable to read the old file.
    """
    outdated = {machine: [*paths] for machine, paths in plan.unfinished.items()}
    for difference in taken:
        if difference.outdated and difference.kind in {"file", "programs"} and not difference.instance:
            outdated.setdefault(difference.where, []).extend(difference.paths or [difference.subject])
    migrated = {path for _, migration in plan.migrations for path in migration.paths}
    later = {machine: {*filterfalse(OWN_SETTINGS.fullmatch, paths)} for machine, paths in plan.asked.items()}
    return {
        machine: tuple(sorted({*paths} - migrated - later.get(machine, set()))) for machine, paths in outdated.items()
    }


def find_outdated_files(change: TopologyChange) -> Files:
    """Return machine → path → how to activate it, for the files that are updated to this version of tuchanka."""
    return {
        machine: {path: _find_update_impact(change.desired, machine, path) for path in paths}
        for machine, paths in find_outdated_paths(change.plan, change.taken).items()
    }


def _find_update_impact(topology: Topology, machine: str, path: str) -> ChangeImpact:
    """Return how to activate a file that is updated to this version of tuchanka.

    A file that the running stack has read is written while its node is out of the cluster (``while_away``). A systemd
    drop-in only needs a daemon-reload, and applies from the next start.
    """
    impact = find_impact(topology, machine, path)
    if impact.activation is None and impact.consequence == "stack":
        is_read = topology.is_node(machine) and not path.startswith("/etc/systemd/")
        return replace(impact, activation=RELOAD_UNITS, while_away=is_read)
    return impact


def is_written_alone(impact: ChangeImpact) -> bool:
    """Say whether a file can change on one running machine: no reload on all nodes, no exit from the cluster."""
    return not (impact.together or impact.while_away)


def plan_write(machine: str, impacts: Mapping[str, ChangeImpact]) -> Iterator[Step]:
    """Yield the step, if any, that writes those of the files (path → impact) that one machine can change alone.

    The others need a reload on all nodes, or the node out of its cluster. Proxy files, and files without an
    activation command, get the step that also installs and restarts optional services.
    """
    paths = tuple(path for path, impact in impacts.items() if is_written_alone(impact))
    if any(impacts[path].activation is None or path.startswith(PROXY_PATHS) for path in paths):
        yield ChangeServices(machine, paths)
    elif paths:
        yield ChangeFiles(machine, paths)
