"""The steps that bring machines which an earlier version of tuchanka has installed up to date. Pure.

The order keeps old and new nodes compatible: first the secrets that are new, on all machines; then each migration;
then the files of one machine after the other, the primaries' nodes last. Files that need a reload of the whole stack,
or a node's absence, join the steps of a change of the topology, so that the primary moves at most once for them.
"""

from collections.abc import Iterator, Sequence

from tuchanka.base.errors import DeploymentError
from tuchanka.manage.apply.ordering.change import TopologyChange
from tuchanka.manage.apply.ordering.files import find_outdated_files, is_written_alone
from tuchanka.manage.apply.planning.proxies import select_proxy_rules
from tuchanka.manage.apply.steps.base import Step
from tuchanka.manage.apply.steps.configuration import ChangeSharedConfiguration, ReloadReachableNodes
from tuchanka.manage.apply.steps.updates import (
    InstallRequirements,
    InstallSecrets,
    MigrateCluster,
    StartAfterUpdate,
    StopForUpdate,
    UpdatePrograms,
    UpdateProxyRules,
)
from tuchanka.migrations.servers.r09_pair_keepers import needs_pause
from tuchanka.topology.types import Cluster


def _order_machines(change: TopologyChange) -> list[str]:
    """Return the machines in the order of an update: those that are no nodes, then by their number of primaries."""
    primaries = [*change.plan.primaries.values()]
    names = (machine.name for machine in change.desired.machines)
    return sorted(names, key=lambda name: (change.desired.is_node(name), primaries.count(name)))


def plan_prerequisites(change: TopologyChange) -> Iterator[Step]:
    """Yield the steps that install the instances' missing requirements, and the secrets that this version adds."""
    for machine in _order_machines(change):
        taken = [difference for difference in change.taken if difference.where == machine]
        if requirements := tuple(difference.subject for difference in taken if difference.kind == "requirement"):
            yield InstallRequirements(machine, requirements)
        secrets = (difference for difference in taken if difference.kind == "secret")
        if paths := tuple(secret.subject for secret in secrets if secret.outdated):
            yield InstallSecrets(machine, paths)


def plan_all_migrations(change: TopologyChange) -> list[MigrateCluster]:
    """Return a step for each migration that a cluster has not completed."""
    return [MigrateCluster(cluster, migration.title) for cluster, migration in change.plan.migrations]


def plan_migrations(change: TopologyChange) -> Iterator[Step]:
    """Yield the migrations, except in a cluster whose nodes keep files of unknown origin, which may be outdated."""
    outdated_machines = {difference.where for difference in change.left if difference.origin == "unknown"}
    for step in plan_all_migrations(change):
        if outdated_machines.isdisjoint(node.name for node in change.desired.cluster(step.cluster).nodes):
            yield step


def plan_proxy_rule_updates(change: TopologyChange) -> Iterator[Step]:
    """Yield a step for each proxied instance's pg_hba.conf that this version of tuchanka renders differently."""
    for file in select_proxy_rules(change.desired, change.taken):
        if file.outdated:
            yield UpdateProxyRules(file.where, file.instance, (file.subject,))


def plan_program_updates(change: TopologyChange) -> Iterator[UpdatePrograms]:
    """Yield a step for each machine whose files can be updated to this version of tuchanka while it serves."""
    outdated = find_outdated_files(change)
    for machine in _order_machines(change):
        if paths := tuple(path for path, impact in outdated.get(machine, {}).items() if is_written_alone(impact)):
            yield UpdatePrograms(machine, paths)


def find_paused_clusters(change: TopologyChange) -> list[Cluster]:
    """Return the clusters to stop for their update, since old and new node programs can't run side by side.

    This concerns two-node synchronous pairs. A primary that runs without its standby (``alone``) needs no stop,
    unless the other node is about to be installed.

    Raises:
        DeploymentError: the topology of such a cluster changes, too.
    """
    plan, paused = change.plan, []
    for cluster in change.applied.clusters:
        nodes = {node.name for node in cluster.nodes}
        has_bare_node = not nodes.isdisjoint(plan.bare)
        if not needs_pause(cluster, plan.stamps) or cluster.name in plan.idle:
            continue
        if cluster.name in plan.alone and not has_bare_node:
            continue
        if change.changed_keys:
            what, hint = "its programs are too old for a change of the topology", "apply the unchanged topology first"
            raise DeploymentError(what, where=cluster.name, hint=hint, code="older-version")
        if has_bare_node or (nodes <= plan.stamps.keys() and not plan.bare):
            paused.append(cluster)
    return paused


def plan_paused_updates(change: TopologyChange, clusters: Sequence[Cluster]) -> Iterator[Step]:
    """Yield the steps that update tuchanka's programs: on the machines that are no nodes, then in these clusters.

    A cluster is stopped meanwhile, unless one of its nodes is not installed (``bare``), and so runs no old programs.
    """
    steps = [*plan_program_updates(change)]
    yield from (step for step in steps if not change.desired.is_node(step.machine))
    for cluster in clusters:
        of_nodes = [step for step in steps if step.concerns(cluster)]
        if any(node.name in change.plan.bare for node in cluster.nodes):
            yield from of_nodes
        else:
            yield from (StopForUpdate(cluster.name), *of_nodes, StartAfterUpdate(cluster.name))


def plan_lone_timeouts(change: TopologyChange, cluster: Cluster) -> Iterator[Step]:
    """Yield the steps that set this version's timeouts while a synchronous primary lacks its only standby.

    They change the CIB or DCS, and then reload the reachable nodes. That reload relies on the new keys, so there are
    no steps if the keys can't be read, or if one has to wait: a PostgreSQL setting, or a key with side effects.
    """
    plan = change.plan
    if any(part.is_shared and part.cluster == cluster.name for part in plan.unseen):
        return
    keys = [key for key in change.taken if (key.kind, key.where) == ("shared", cluster.name)]
    if any(key.consequence != "nothing" or key.instance for key in keys):
        return
    if keys:
        yield ChangeSharedConfiguration(cluster.name, tuple(key.subject for key in keys))
    outdated = find_outdated_files(change)
    nodes = tuple(node.name for node in cluster.nodes if node.name not in plan.silent)
    if paths := {path for node in nodes for path, impact in outdated.get(node, {}).items() if impact.together}:
        yield ReloadReachableNodes(cluster.name, tuple(sorted(paths)), nodes)
