"""What can be said against a topology: findings, or that it can't be used at all. Pure; always in the same order."""

from collections.abc import Callable, Iterator

from tuchanka.base.errors import Problem
from tuchanka.cluster.contract.blueprint import group_clusters_by_stack, require_complete_stack
from tuchanka.manage.install.ownership import check_ports
from tuchanka.manage.lint import (
    clusters,
    databases,
    endpoints,
    instances,
    jobs,
    links,
    machines,
    monitoring,
    replicas,
)
from tuchanka.topology.types import Topology

CHECKS: tuple[Callable[[Topology], Iterator[Problem]], ...] = (
    machines.time_zone_is_there,
    machines.locale_is_there,
    machines.names_are_unique,
    links.check_networks,
    machines.addresses_are_unique,
    machines.addresses_are_inside,
    endpoints.subnets_fit,
    endpoints.proxies_fit,
    clusters.stacks_have_votes,
    clusters.witness_stands_apart,
    clusters.fencing_holds,
    clusters.servers_heal_themselves,
    check_ports,
    instances.instances_have_room,
    clusters.stacks_keep_instances,
    instances.settings_keep_guarantees,
    instances.settings_of_services_are_theirs,
    instances.services_leave_guarantees_alone,
    instances.machines_run_something,
    jobs.schedules_are_known,
    databases.check_databases,
    instances.archive_is_of_use,
    clusters.zabbix_can_read_clusters,
    monitoring.check_monitoring,
    replicas.check_replicas,
    monitoring.check_bodies,
    clusters.timing_rules_hold,
)
OF_LABS = (
    machines.time_zone_is_there,
    machines.locale_is_there,
    machines.addresses_are_inside,
    endpoints.subnets_fit,
    instances.settings_of_services_are_theirs,
)
"""About what is to be made; an adopted cluster is there."""


def lint(topology: Topology) -> tuple[Problem, ...]:
    """Return the errors and warnings of all checks of a topology, in a fixed order.

    An error means that the deployment can't work, or can't survive a fault that it is meant to survive. Raises
    ``TopologyError`` for an unknown profile or override, and for a stack whose implementation is incomplete.
    """
    for name in group_clusters_by_stack(topology):
        require_complete_stack(name)
    checks = (check for check in CHECKS if not (topology.adopted and check in OF_LABS))
    return tuple(problem for check in checks for problem in check(topology))
