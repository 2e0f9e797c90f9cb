"""What can be said against a topology: findings, or that it can't be used at all. Pure; always in the same order."""

from collections.abc import Callable, Iterator

from tuchanka.base.errors import Problem
from tuchanka.cluster.contract.blueprint import group_clusters_by_stack, require_complete_stack
from tuchanka.manage.install.ownership import check_ports
from tuchanka.manage.lint.bodies import check_bodies
from tuchanka.manage.lint.clusters import (
    fencing_holds,
    servers_heal_themselves,
    stacks_have_votes,
    stacks_keep_instances,
    timing_rules_hold,
    witness_stands_apart,
    zabbix_can_read_clusters,
)
from tuchanka.manage.lint.databases import check_databases
from tuchanka.manage.lint.endpoints import proxies_fit, subnets_fit
from tuchanka.manage.lint.instances import (
    archive_is_of_use,
    instances_have_room,
    machines_run_something,
    services_leave_guarantees_alone,
    settings_keep_guarantees,
    settings_of_services_are_theirs,
)
from tuchanka.manage.lint.jobs import schedules_are_known
from tuchanka.manage.lint.links import check_networks
from tuchanka.manage.lint.machines import (
    addresses_are_inside,
    addresses_are_unique,
    locale_is_there,
    names_are_unique,
    time_zone_is_there,
)
from tuchanka.manage.lint.monitoring import check_monitoring
from tuchanka.manage.lint.replicas import check_replicas
from tuchanka.topology.types import Topology

CHECKS: tuple[Callable[[Topology], Iterator[Problem]], ...] = (
    time_zone_is_there,
    locale_is_there,
    names_are_unique,
    check_networks,
    addresses_are_unique,
    addresses_are_inside,
    subnets_fit,
    proxies_fit,
    stacks_have_votes,
    witness_stands_apart,
    fencing_holds,
    servers_heal_themselves,
    check_ports,
    instances_have_room,
    stacks_keep_instances,
    settings_keep_guarantees,
    settings_of_services_are_theirs,
    services_leave_guarantees_alone,
    machines_run_something,
    schedules_are_known,
    check_databases,
    archive_is_of_use,
    zabbix_can_read_clusters,
    check_monitoring,
    check_replicas,
    check_bodies,
    timing_rules_hold,
)
OF_LABS = (time_zone_is_there, locale_is_there, addresses_are_inside, subnets_fit, settings_of_services_are_theirs)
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
