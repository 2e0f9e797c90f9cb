"""What ``ready`` does with a topology of servers: it asks them through SSH, and adds what the cluster knows."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

import typer
from psycopg.conninfo import conninfo_to_dict

from tuchanka.api.opening import open_as_described
from tuchanka.api.running import run
from tuchanka.base.findings import Finding
from tuchanka.base.waiting import both, together
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.health import list_problems
from tuchanka.cluster.state import ClusterState, InstanceState
from tuchanka.measure.client.target import Target
from tuchanka.measure.session.facts import Seen
from tuchanka.measure.session.look import Visit, examine, look
from tuchanka.measure.session.ready import Readiness, add_dependencies
from tuchanka.measure.session.remote_psql import RemotePsql
from tuchanka.node.postgres.identity import STOP_IT, describe_other_server
from tuchanka.postgres.dependencies import read_inventory
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology
from tuchanka.ui.cli.adopted import choose_instance
from tuchanka.ui.cli.context import call_of

NEIGHBOUR_CODES = ("boot", "other-server")
"""The findings that ``_find_neighbours`` reports in its own words."""


def check_servers(
    context: typer.Context, topology: Topology, conninfo: str, nodes: Sequence[tuple[str, Target]]
) -> Readiness:
    """Return whether the standbys of ``conninfo``'s instance could take over; by SSH, unless the user names hosts."""
    instance, rest = choose_instance(topology, conninfo)
    servers = open_as_described(call_of(context))
    clusters = () if topology.adopted else topology.clusters
    if instance is None or nodes:
        asking = look(nodes or Target.of(rest).every())
    else:
        asking = _ask_by_ssh(servers, instance, str(conninfo_to_dict(rest).get("dbname", "postgres")))

    async def observe() -> Sequence[ClusterState]:
        return await together(*(stack_of(cluster).observe(servers, cluster, thorough=True) for cluster in clusters))

    readiness, states = run(both(asking, observe()))
    problems = list(readiness.problems)
    for cluster, state in zip(clusters, states, strict=True):
        problems += (finding for observed in state.instances for finding in _find_neighbours(observed))
        if instance and instance in cluster.instances:
            vips = tuple(vip for vip in state.vips if vip.instance == instance.name)
            narrowed = replace(state, instances=(state.instance(instance.name),), vips=vips)
            problems += (
                Finding("cluster", problem.text, "run 'tuchanka status' for details")
                for problem in list_problems(narrowed, cluster)
                if problem.code not in NEIGHBOUR_CODES
            )
    return replace(readiness, problems=tuple(problems))


async def _ask_by_ssh(servers: Deployment, instance: Instance, database: str) -> Readiness:
    """Return what the servers of an instance say, and which of the primary's files the standbys lack."""
    visits = [
        Visit(
            Seen(node, str(servers.topology.machine(node).address)),
            RemotePsql(servers.machine(node), instance, database),
        )
        for node in instance.nodes
    ]
    readiness = await examine(visits, instance)
    running = [visit.seen.name for visit in visits if visit.seen.identity]
    inventories = await together(*(read_inventory(servers.machine(node), instance) for node in running))
    return add_dependencies(
        readiness, next(iter(readiness.primaries), None), dict(zip(running, inventories, strict=True))
    )


def _find_neighbours(instance: InstanceState) -> Iterator[Finding]:
    """Yield a finding for each other server that uses the instance's port on a node, or would take it at boot."""
    for copy in instance.copies:
        reasons = [reason for reason in copy.found if reason.code == "boot"]
        if copy.other_server:
            reasons.append(Finding("node", describe_other_server(copy.other_server), STOP_IT))
        yield from (reason.attribute_to_copy(instance.name, copy.node) for reason in reasons)
