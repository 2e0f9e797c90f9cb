"""Keeps ``apply`` from stopping a physical replica that is not in the topology.

A replica pauses its replay when its primary starts with a higher value of a parameter in ``AT_LEAST``, and goes on
answering with old data. The primary can't see the replica's values, so ``replica_settings`` state them.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from tuchanka.base.errors import Problem
from tuchanka.base.quoting import literal
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.manage.apply.planning.model import Plan, is_taken
from tuchanka.manage.apply.planning.server import AT_LEAST
from tuchanka.manage.apply.planning.wanted import merge_settings
from tuchanka.node.postgres.psql import psql
from tuchanka.node.slots.rules import name_replica
from tuchanka.postgres.known import amount
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

DEFAULTS = {"max_locks_per_transaction": "64", "max_prepared_transactions": "0"}
"""The limits that the rendered files may leave out."""
# pg_receivewal and base backups replay nothing, and a logical consumer connects to a database.
REPLICAS = """\
select format('the replica %s at %s', application_name, coalesce(host(client_addr), 'localhost'))
 from (select *, count(*) over (partition by client_addr, application_name) as namesakes from pg_stat_replication
   where replay_lsn is not null and pid in (select pid from pg_stat_activity where datid is null)) as sender
 where not (usename = {role} and application_name = any ({nodes}))
  and (application_name || '@' || host(client_addr) = any ({joining}) and namesakes = 1) is not true
union all select 'the replica of the slot ' || slot_name from pg_replication_slots
 where slot_name = any ({slots}) and not active and restart_lsn is not null and not pg_is_in_recovery();
"""


def derive_settings(topology: Topology, instance: Instance, node: str) -> dict[str, str]:
    """Return the parameters that the files and the stack give the instance on a node. Pure."""
    return merge_settings(topology.cluster_of(node), instance, machine_files(topology, node))


def derive_limits(topology: Topology, instance: Instance, node: str) -> dict[str, int]:
    """Return the limits, such as max_connections, that the topology gives the instance on a node. Pure."""
    settings = DEFAULTS | derive_settings(topology, instance, node)
    return {name: int(amount(settings[name], "", whole=True)) for name in sorted(AT_LEAST)}


async def find_replicas(
    deployment: Deployment, instance: Instance, nodes: Iterable[str], *, joining: Mapping[str, str] | None = None
) -> list[str]:
    """Describe each physical replica that follows a server on these nodes, but is not in the topology.

    ``joining`` maps each node whose replica becomes a standby to that replica's application name; these are left out.
    An inactive slot from before the takeover that retains WAL counts as a disconnected replica.
    """
    topology = deployment.topology
    query = REPLICAS.format(
        role=literal(instance.paths.replicator),
        nodes=_format_array((*instance.nodes, *(name_replica(replica.name) for replica in topology.replicas))),
        joining=_format_array(f"{name}@{topology.machine(node).address}" for node, name in (joining or {}).items()),
        slots=_format_array(instance.inherited.slots if instance.inherited else ()),
    )
    names = []
    for node in nodes:
        names += (await psql(deployment.machine(node), instance.port, query)).stdout.splitlines()
    return sorted(names)


def check_limits(
    instance: Instance, replicas: Sequence[str], running: Mapping[str, str], wanted: Mapping[str, str]
) -> Iterator[Problem]:
    """Yield an obstacle for each rising limit, such as max_connections, that would stop unmanaged ``replicas``.

    ``running`` and ``wanted`` are the primary's current and new settings. Pure.
    """
    wanted = DEFAULTS | {**wanted}
    raised = [name for name in AT_LEAST if amount(wanted[name], "", whole=True) > int(running[name])]
    return _report_raised(instance, replicas, raised, wanted)


def list_warnings(instance: Instance, replicas: Iterable[str]) -> Iterator[Problem]:
    """Yield a warning for each replica outside the topology, which will not follow a failover. Pure."""
    for replica in replicas:
        hint = "after apply, list all nodes in its primary_conninfo; see docs/existing.md"
        yield Problem(instance.name, f"{replica} is not in the topology, and will not follow a failover", hint)


async def add_obstacles(deployment: Deployment, topology: Topology, plan: Plan, *, take_over: bool) -> Plan:
    """Add an obstacle for each raised limit, such as max_connections, that would stop an outside replica."""
    obstacles = list[Problem]()
    for instance in (instance for cluster in deployment.topology.clusters for instance in cluster.instances):
        primary = plan.primaries.get(instance.name, "")
        rising = [
            difference
            for difference in plan.differences
            if difference.instance == instance.name and difference.subject in AT_LEAST and difference.direction > 0
        ]
        taken = (difference for difference in rising if is_taken(difference, take_over=take_over))
        if raised := {difference.subject for difference in taken if difference.where == primary}:
            answering = {difference.where for difference in rising} & {*instance.nodes}
            replicas = await find_replicas(deployment, instance, answering)
            changed = topology.cluster_with_instance(instance.name).instance(instance.name)
            wanted = DEFAULTS | derive_settings(topology, changed, primary)
            obstacles += _report_raised(changed, replicas, raised, wanted)
    return replace(plan, obstacles=(*plan.obstacles, *obstacles))


def _report_raised(
    instance: Instance, replicas: Sequence[str], raised: Collection[str], wanted: Mapping[str, str]
) -> Iterator[Problem]:
    """Yield an obstacle for each ``raised`` limit above the value that ``replica_settings`` declares."""
    declared = instance.replica_settings or {}
    for name in sorted(raised):
        has_enough = amount(declared.get(name, "0"), "", whole=True) >= amount(wanted[name], "", whole=True)
        if replicas and not has_enough:
            what = f"raising {name} to {wanted[name]} would stop the replay of {' and '.join(replicas)}"
            hint = f"restart each replica with that value first, then set replica_settings.{name} = {wanted[name]}"
            yield Problem(instance.name, what, hint)


def _format_array(words: Iterable[str]) -> str:
    return f"array[{','.join(map(literal, words))}]::text[]"
