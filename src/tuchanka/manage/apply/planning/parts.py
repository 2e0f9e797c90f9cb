"""The steps that change one cluster's files, settings and shared configuration. Pure.

A standby can't replay the WAL of a primary that has a higher value of a parameter in ``AT_LEAST``. These are raised
on the standbys first, and lowered on the primary first. Lowering restarts the primary in place, since a promoted
standby would still have the old value. A node gets its files only in its turn, so no crash starts it with a new value
too early.

Source: PostgreSQL, "Hot Standby", Administrator's Overview.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import product

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.configuration import ChangeImpact, Part, configuration_of
from tuchanka.manage.apply.planning import update_order
from tuchanka.manage.apply.planning.membership import list_cluster_versions
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.step import Step
from tuchanka.services.proxy.service import PROXY_PATHS
from tuchanka.topology.types import Cluster, Instance, Topology

AT_LEAST = frozenset(
    {
        *("max_connections", "max_locks_per_transaction", "max_prepared_transactions"),
        *("max_wal_senders", "max_worker_processes"),
    }
)


def refuse_low_standbys(plan: Plan, instance: Instance) -> None:
    """Refuse a standby that the plan shows to be below its primary, because it would never catch up."""
    primary = plan.primaries.get(instance.name)
    own = (difference for difference in plan.differences if difference.instance == instance.name)
    directions = {(difference.where, difference.subject): difference.direction for difference in own}
    for node, name in product(instance.nodes if primary else (), sorted(AT_LEAST)):
        if directions.get((node, name), 0) > directions.get((str(primary), name), 0):
            what = f"{instance.name} can't replay WAL, because its {name} is lower than the primary's"
            raise DeploymentError(what, where=node, hint="run 'tuchanka status' for the remedy", code="unhealthy")


def defer_start_files(
    running: Sequence[Cluster], earlier: Sequence[Topology], files: Mapping[str, Mapping[str, ChangeImpact]]
) -> dict[str, dict[str, ChangeImpact]]:
    """Return the files by machine; what a running stack must not reload is written during the node's absence."""
    deferred = {
        path
        for cluster in running
        for path in configuration_of(cluster).list_start_files(list_cluster_versions(cluster.name, earlier), cluster)
    }
    return {
        name: {path: replace(impact, while_away=True) if path in deferred else impact for path, impact in own.items()}
        for name, own in files.items()
    }


def plan_parts(
    plan: Plan,
    cluster: Cluster,
    stable: Cluster,
    files: Mapping[str, Mapping[str, ChangeImpact]],
    taken: Sequence[Difference],
) -> dict[Part, list[Step]]:
    """Return the steps of each part. A restart of the stack comes last in its part, since it moves primaries."""
    own = {node.name: files.get(node.name, {}) for node in cluster.nodes}

    def paths(wanted: Callable[[ChangeImpact], object]) -> tuple[str, ...]:
        return tuple({path: None for usages in own.values() for path, usage in usages.items() if wanted(usage)})

    on_nodes = [step for node, usages in own.items() for step in plan_write(node, usages)]
    for instance in stable.instances:
        of_instance = [difference for difference in taken if difference.instance == instance.name]
        restarts = any(difference.consequence == "restart" for difference in of_instance)
        # For a reload it needn't be known: it may be on a node that goes.
        primary = plan.primaries.get(instance.name, None if restarts else instance.nodes[0])
        on_nodes += _plan_instance(cluster, instance, of_instance, primary)
    if away := paths(lambda usage: usage.while_away):
        leaving = tuple(node for node, usages in own.items() if usages.keys() & {*away})
        on_nodes.append(Step("restart stack", cluster.name, subjects=away, nodes=leaving))
    together = paths(lambda usage: usage.together)
    return {
        "nodes": on_nodes,
        "quorum": [Step("reload stack", cluster.name, subjects=together)] if together else [],
        "shared": [*plan_share(cluster, [difference for difference in taken if not difference.instance])],
    }


def plan_write(machine: str, files: Mapping[str, ChangeImpact]) -> Iterator[Step]:
    """Yield the step for the files that a machine gets while it serves."""
    alone = {path: usage for path, usage in files.items() if update_order.is_written_alone(usage)}
    if alone:
        equips = any(usage.activation is None or path.startswith(PROXY_PATHS) for path, usage in alone.items())
        yield Step("equip" if equips else "write", machine, subjects=tuple(alone))


def plan_share(cluster: Cluster, differences: Sequence[Difference]) -> Iterator[Step]:
    """Yield the step for the differences in the cluster's shared configuration."""
    own = [
        difference for difference in differences if (difference.kind, difference.where) == ("shared", cluster.name)
    ]
    if own:
        yield Step("share", cluster.name, own[0].instance, tuple(difference.subject for difference in own))


def _plan_instance(
    cluster: Cluster, instance: Instance, differences: Sequence[Difference], primary: str | None
) -> Iterator[Step]:
    if not differences:
        return
    if primary is None:
        hint = f"run 'tuchanka up {cluster.name}' to start it, then run apply again"
        raise DeploymentError("has no primary", where=instance.name, hint=hint, code="no-primary")
    standbys = [node for node in instance.nodes if node != primary]
    lowers = _must_primary_go_first(instance, differences, primary)
    yield from plan_share(cluster, differences)
    for node in [primary, *standbys] if lowers else [*standbys, primary]:
        own = [difference for difference in differences if difference.where == node and difference.kind != "shared"]
        if own:
            paths = tuple(difference.subject for difference in own if difference.kind == "file")
            resets = tuple((file, difference.subject) for difference in own for file in difference.overrides)
            yield Step("configure", node, instance.name, paths, resets)
        if any(difference.consequence == "restart" for difference in own):
            if node != primary:
                yield Step("restart standby", node, instance.name)
            elif lowers or not standbys or instance.failback == "automatic":
                yield Step("restart primary", node, instance.name)
            else:
                yield Step("switchover", node, instance.name)


def _must_primary_go_first(instance: Instance, differences: Sequence[Difference], primary: str) -> bool:
    """Say whether the primary must be changed before the standbys; refuse a change that needs both orders."""
    bound = [difference for difference in differences if difference.subject in AT_LEAST]
    down = [difference.subject for difference in bound if difference.where == primary and difference.direction < 0]
    up = [difference.subject for difference in bound if difference.where != primary and difference.direction > 0]
    if down and up:
        what = f"{up[0]} must be raised on the standbys first, but {down[0]} must be lowered on the primary first"
        hint = "raise the first setting with one apply, then lower the other setting with a second apply"
        raise DeploymentError(what, where=instance.name, hint=hint, code="no-safe-order")
    return bool(down)
