"""Checks a topology as ``tuchanka check`` does, and refuses to build from a topology with errors."""

from dataclasses import replace

from tuchanka.api.call import Call
from tuchanka.base.errors import Problem, TopologyError
from tuchanka.base.instance_paths import ROLE_PREFIX
from tuchanka.cluster.deployment.inherited import with_recorded_inheritance
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.machines.providers import registry
from tuchanka.manage.install import own_files
from tuchanka.manage.install.ownership import check_paths
from tuchanka.manage.lint.topology import lint
from tuchanka.postgres.proxy_access import ACCEPT_KEY
from tuchanka.topology.types import Topology


def check_topology(topology: Topology, *, is_change: bool = False) -> tuple[Problem, ...]:
    """Return the errors and warnings about a topology, its provider, and the files that it names.

    The paths are checked only if nothing else is wrong, because their inventory needs the rendering. For a change,
    the plan judges the proxies' access rules, because it knows which of them are deployed already.
    """
    problems = [*lint(topology), *registry.findings(topology)]
    problems = [problem for problem in problems if not (is_change and problem.where.endswith(ACCEPT_KEY))]
    if all(problem.severity != "error" for problem in problems):
        problems += check_paths(_predict_password_files(topology, is_change=is_change))
    return (*problems, *own_files.findings(topology))


def _predict_password_files(topology: Topology, *, is_change: bool) -> Topology:
    """Return the topology for the check of path conflicts, with the role prefix that its instances may have.

    An instance that was made of a single server has prefixed roles, and leaves ``.pgpass`` to that server's owner.
    Only the deployment's state knows that after ``data_from`` has been removed. This computer may lack the state, so
    with ``is_change`` all instances get the prefix, and the plan decides.
    """
    if not topology.on_servers or topology.adopted:
        return topology
    topology, clusters = with_recorded_inheritance(Servers(topology).folder, topology), []
    for cluster in topology.clusters:
        instances = cluster.instances
        if is_change or any(instance.data_from for instance in instances):
            instances = tuple(replace(instance, role_prefix=ROLE_PREFIX) for instance in instances)
        clusters.append(replace(cluster, instances=instances))
    return replace(topology, clusters=tuple(clusters))


def refuse_errors(call: Call, topology: Topology, *, existing: bool, is_change: bool = False) -> None:
    """Raise ``TopologyError`` with the first error in a topology, or ``InputError`` if it names an unset variable.

    An ``existing`` lab was built from this topology before that was an error, so it gets only a warning.
    """
    registry.refuse_impossible(topology)
    if not existing:
        own_files.require_variables(topology)
    errors = [problem for problem in check_topology(topology, is_change=is_change) if problem.severity == "error"]
    if errors:
        first, more = errors[0], f"and {len(errors) - 1} more; " if errors[1:] else ""
        hint = f"{first.hint}; {more}'tuchanka check' shows all"
        error = TopologyError(first.what, where=f"{topology.source}: {first.where}", hint=hint)
        if not existing:
            raise error
        call.frontend.warn(str(error))
