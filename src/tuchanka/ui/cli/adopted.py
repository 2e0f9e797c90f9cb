"""Which instance ``measure`` and ``ready`` are about when a topology of servers is named, and its addresses."""

import os
import re

import typer
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from tuchanka.base.errors import InputError
from tuchanka.measure.client.target import Target
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import settings
lazy from tuchanka.api.opening import load_topology
lazy from tuchanka.postgres.clients import PATIENCE
lazy from tuchanka.topology.endpoint import find_endpoint
lazy from tuchanka.topology.instance import Instance
lazy from tuchanka.topology.links import find_client_address
lazy from tuchanka.topology.types import Topology
lazy from tuchanka.ui.cli.file_choice import find_usable_default_file


def load_server_topology(context: typer.Context, conninfo: str) -> Topology | None:
    """Return the command's topology if it describes servers, or else ``None``.

    The default file counts only if ``conninfo`` can mean nothing else, so that no write reaches servers by chance.
    """
    call = settings(context)
    if not (call.topology or call.lab) and _asks_for_instance(call.command, conninfo):
        call.topology = find_usable_default_file()
    if call.topology is None:
        return None
    topology, _ = load_topology(call_of(context))
    return topology if topology.on_servers else None


def _asks_for_instance(command: str, conninfo: str) -> bool:
    """Return whether ``conninfo`` begins with a name, or ``ready`` has no server from it or from the environment."""
    if conninfo:
        return bool(re.fullmatch(r"[\w-]+( +[^= ].*)?", conninfo))
    return command == "ready" and not os.environ.keys() & {"PGHOST", "PGHOSTADDR", "PGPORT", "PGSERVICE"}


def choose_instance(topology: Topology, conninfo: str) -> tuple[Instance | None, str]:
    """Return the instance, and the connection string without its name; no instance if the string names hosts.

    Raises:
        InputError: the topology has several instances, and the first word names none.
    """
    instances = {instance.name: instance for cluster in topology.clusters for instance in cluster.instances}
    name, _, rest = conninfo.partition(" ")
    if name not in instances:
        name, rest = "", conninfo
    rest = Target.of(rest).conninfo  # refuses what libpq can't read, and shows no password
    if conninfo_to_dict(rest).keys() & {"host", "hostaddr", "service"}:
        return None, rest
    first = next(iter(instances))
    if not name and len(instances) > 1:
        what = f"has the instances {', '.join(instances)}"
        raise InputError(
            what, where=topology.source, hint=f'begin with the name of an instance, as in "{first} user=app"'
        )
    return instances[name or first], rest


def with_topology(context: typer.Context, conninfo: str, nodes: list[str] | None) -> tuple[str, list[str] | None]:
    """Complete ``conninfo`` and the ``--node`` values with an instance's addresses from the topology.

    Both are returned unchanged without a topology of servers, and get no addresses if ``conninfo`` names hosts.
    """
    topology = load_server_topology(context, conninfo)
    if topology is None:
        return conninfo, nodes
    instance, rest = choose_instance(topology, conninfo)
    if instance is None:
        return rest, nodes
    addresses = {node: str(find_client_address(topology.machine(node))) for node in instance.nodes}
    each = [f"{node}={make_conninfo(rest, host=address, port=instance.port)}" for node, address in addresses.items()]
    endpoint = find_endpoint(topology, instance)
    way = {"host": ",".join(endpoint.addresses)}
    if endpoint.kind == "hosts":
        way = {"host": ",".join(addresses.values()), "target_session_attrs": endpoint.attributes}
    if "," in way["host"] and "connect_timeout" not in rest:
        way["connect_timeout"] = str(PATIENCE["connect_timeout"])
    return make_conninfo(rest, port=endpoint.port, **way), nodes or each
