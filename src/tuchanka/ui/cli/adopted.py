"""Where ``measure`` and ``ready`` connect, when a topology of servers is named, and what it adds."""

from dataclasses import replace

import typer
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from tuchanka.errors import InputError
from tuchanka.measure.client.target import Target
from tuchanka.postgres.identity import STOP_IT, describe_other_server
from tuchanka.postgres.readiness import Reason
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import settings


def with_topology(context: typer.Context, conninfo: str, nodes: list[str] | None) -> tuple[str, list[str] | None]:
    """Return the connection string and the values of ``--node``, with the addresses that the topology knows.

    Raises:
        InputError: it has several instances, and the first word names none.
    """
    if settings(context).topology is None:
        return conninfo, nodes
    from tuchanka.api.opening import load_topology  # noqa: PLC0415 - without a topology the first figure comes sooner
    from tuchanka.topology.endpoint import find_endpoint  # noqa: PLC0415 - as above

    topology, _ = load_topology(call_of(context))
    if not topology.on_servers:
        return conninfo, nodes
    instances = {instance.name: instance for cluster in topology.clusters for instance in cluster.instances}
    name, _, rest = conninfo.partition(" ")
    if name not in instances:
        name, rest = "", conninfo
    rest = Target.of(rest).conninfo  # refuses what libpq can't read, and shows no password
    if conninfo_to_dict(rest).keys() & {"host", "hostaddr", "service"}:
        return rest, nodes
    first = next(iter(instances))
    if not name and len(instances) > 1:
        what = f"has the instances {', '.join(instances)}"
        raise InputError(
            what, where=topology.source, hint=f'begin with the name of an instance, as in "{first} user=app"'
        )
    instance = instances[name or first]
    addresses = {node: str(topology.machine(node).address) for node in instance.nodes}
    each = [f"{node}={make_conninfo(rest, host=address, port=instance.port)}" for node, address in addresses.items()]
    endpoint = find_endpoint(topology, instance)
    way = {"host": ",".join(endpoint.addresses)}
    if endpoint.kind == "hosts":
        way = {"host": ",".join(addresses.values()), "target_session_attrs": endpoint.attributes}
    return make_conninfo(rest, port=instance.port, **way), nodes or each


def find_neighbours(context: typer.Context) -> tuple[Reason, ...]:
    """Return what SSH shows of deployed servers and SQL can't: programs that have a port, or take one at a boot."""
    if settings(context).topology is None:
        return ()
    from tuchanka.api.opening import (  # noqa: PLC0415 - as above
        load_topology,
        open_as_described,
    )
    from tuchanka.api.running import run  # noqa: PLC0415 - as above

    topology, _ = load_topology(call_of(context))
    if not topology.on_servers or topology.adopted:
        return ()
    servers, found = open_as_described(call_of(context)), []
    for cluster in topology.clusters:
        for instance in run(servers.stack_of(cluster).observe(servers, cluster, thorough=True)).instances:
            for copy in instance.copies:
                reasons = [reason for reason in copy.found if reason.kind == "boot"]
                if copy.other_server:
                    reasons.append(Reason("node", describe_other_server(copy.other_server), STOP_IT))
                found += [replace(one, says=f"{instance.name} on {copy.node} {one.says}") for one in reasons]
    return tuple(found)
