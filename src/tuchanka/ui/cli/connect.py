"""Commands for who wants to get to a database: uri, psql."""

import os
from dataclasses import replace
from typing import Annotated

import typer

from tuchanka.api.call import Call
from tuchanka.api.opening import load_topology, locate_lab, open_as_deployed
from tuchanka.api.running import run
from tuchanka.base.errors import InputError
from tuchanka.base.system_paths import PATHS
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.recorded import with_recorded_factors
from tuchanka.cluster.deployment.servers import folder_of
from tuchanka.cluster.quick_primary import locate_primary
from tuchanka.manage.client_endpoint import ClientAccess
from tuchanka.manage.client_timeout import describe_client_timeout, find_client_timeout
from tuchanka.manage.client_tls import choose_tls, list_hosts
from tuchanka.manage.databases.connecting import complete_login, find_missing_file, find_password
from tuchanka.node.postgres.psql import AS_POSTGRES
from tuchanka.postgres.clients import POOLER_CONNECT_S, Place
from tuchanka.services.base import LAB_CA
from tuchanka.topology.endpoint import (
    Endpoint,
    find_direct_endpoint,
    find_endpoint,
    find_read_endpoint,
    find_unpooled_endpoint,
    list_nodes,
)
from tuchanka.topology.instance import Instance as DeployedInstance
from tuchanka.topology.types import Topology
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import show_json
lazy from tuchanka.ui.cli.psql_files import read_invocation, run_among_files

Instance = Annotated[str, typer.Argument(help="The name of an instance.")]
TLS_ADVICE = {
    "verify-full": f"each client needs the CA's certificate at the path in sslrootcert; it is not secret, "
    f"and every node has it as {LAB_CA}",
    "require": "to verify the server, use sslmode=verify-full, and its CA as sslrootcert; "
    "node-postgres verifies it in any case, unless you add uselibpqcompat=true",
}


def uri(
    context: typer.Context,
    instance: Instance,
    user: Annotated[
        str, typer.Option(help="The role to connect as.", show_default="a declared database's owner")
    ] = "",
    database: Annotated[
        str, typer.Option(help="The database to connect to.", show_default="the only declared one, or postgres")
    ] = "",
    read: Annotated[bool, typer.Option("--read", help="Connect to a standby.")] = False,
    unpooled: Annotated[
        bool, typer.Option("--unpooled", help="Bypass PgBouncer, for dumps, migrations, LISTEN and CDC.")
    ] = False,
    names: Annotated[
        bool | None,
        typer.Option(
            "--names/--addresses", help="Show the domain's DNS names, or IP addresses.", show_default="names"
        ),
    ] = None,
    replica: Annotated[str | None, typer.Option(help="Connect to this replica.", show_default="none")] = None,
) -> None:
    """Show an instance's connection settings as a URI, and for JDBC, [bold]~/.pgpass[/] and the environment.

    A role that the topology declares gets its password, if you have its file. The hosts are the instance's proxies,
    its VIP, or its nodes. For a synchronous instance, standard error has the shortest safe client timeout.
    """
    topology = with_recorded_factors(load_topology(call_of(context))[0])
    cluster = topology.cluster_with_instance(instance)
    chosen = cluster.instance(instance)
    user, database = complete_login(chosen, user, database)
    access = ClientAccess(topology, chosen, user, database)
    access.require_admitted()
    without_pooler = (find_unpooled_endpoint(topology, chosen), find_direct_endpoint(topology, chosen))
    bypass, bypass_remark = access.choose_endpoint(without_pooler)
    endpoint, remark = bypass, bypass_remark
    if read := read or bool(replica):
        endpoint, remark = _choose_read_endpoint(access, replica)
    elif not unpooled:
        endpoint, remark = access.choose_endpoint((find_endpoint(topology, chosen), *without_pooler))
    state = _open_state(call_of(context), topology)
    is_plain = names is None and os.access(state.marker, os.R_OK) and state.read_marker().plain_uris

    def locate(reached: Endpoint) -> Place:
        hosts = reached.addresses if is_plain or names is False else list_hosts(topology, reached)
        has_options = not is_plain or chosen.ssl == "required"
        tls = choose_tls(topology, chosen, reached, _find_authority(state)) if has_options else {}
        attributes = reached.attributes
        if read:
            attributes = "prefer-standby" if reached.kind == "hosts" and not replica else "any"
        place = Place(",".join(hosts), reached.port, database, user, attributes, tls, find_password(chosen, user))
        return replace(place, connect_s=POOLER_CONNECT_S) if chosen.proxy_vip in reached.hosts else place

    place = locate(endpoint)
    unpooled_uri = place.libpq if read else locate(bypass).libpq
    timeout = find_client_timeout(topology, cluster) if chosen.synchronous and not read else None
    if settings(context).json:
        show_json(
            {
                "uri": place.uri,
                "libpq": place.libpq,
                "jdbc": place.jdbc,
                "unpooled": unpooled_uri,
                "pgpass": place.pgpass,
                "environment": dict(place.environment),
                "safe_client_timeout_s": timeout.seconds if timeout else None,
            }
        )
    else:
        typer.echo(f"any driver   {place.uri}\nlibpq        {place.libpq}\nJDBC         {place.jdbc}")
        typer.echo("".join(f"~/.pgpass    {line}\n" for line in place.pgpass.splitlines()), nl=False)
        typer.echo(f"environment  {place.exports}")
        if endpoint.is_pooled:
            typer.echo(f"unpooled     {unpooled_uri}")
            typer.echo("use the unpooled URI for pg_dump, migrations, SET, LISTEN and CDC", err=True)
        if place.tls:
            typer.echo(TLS_ADVICE[place.tls["sslmode"]], err=True)
        if timeout:
            typer.echo(describe_client_timeout(timeout), err=True)
        typer.echo(_advise_on_login(chosen, user), err=True, nl=False)
    for line in filter(None, (remark, bypass_remark if endpoint.is_pooled else "")):
        typer.echo(line, err=True)


def _choose_read_endpoint(access: ClientAccess, replica: str | None) -> tuple[Endpoint, str]:
    """Return the named replica, the read port, a standby VIP or else the nodes; and a line about refused networks."""
    topology, instance = access.topology, access.instance
    if replica:
        _, host = replace(topology, clusters=(topology.cluster_with_instance(instance.name),)).find_replica(replica)
        return Endpoint("hosts", (host,), instance.port), ""
    direct = Endpoint("hosts", list_nodes(topology, instance).hosts[::-1], instance.port)
    if instance.standby_vips:
        direct = Endpoint("vip", instance.standby_vips[:1], instance.port)
    if balanced := find_read_endpoint(topology, instance):
        return access.choose_endpoint((balanced, direct))
    if instance.has_vip and not instance.standby_vips:
        hint = "omit --read, or add standby_vips or proxy.read_port"
        raise InputError("has no standby VIP", where=instance.name, hint=hint)
    return direct, ""


def _advise_on_login(instance: DeployedInstance, role: str) -> str:
    """Return a line that says why the printed settings can't log in as they are; empty if nothing is known."""
    if file := find_missing_file(instance, role):
        return f"these settings have no password, because {file} is missing or unreadable\n"
    return "" if role else "these settings have no role: name your application's role with --user\n"


def _open_state(call: Call, topology: Topology) -> StateFolder:
    """Return this user's local state directory of the deployment (secrets, markers), without contacting a machine."""
    return folder_of(topology) if topology.environment.shares_state else StateFolder(locate_lab(call))


def _find_authority(folder: StateFolder) -> str:
    """Return the path of the deployment's CA certificate in the state, or on the nodes if this user can't read it."""
    file = folder.secrets / "ca.pem"
    return str(file) if os.access(file, os.R_OK) else LAB_CA


def psql(
    context: typer.Context,
    instance: Instance,
    arguments: Annotated[
        list[str] | None, typer.Argument(help="Arguments of psql, after --.", show_default="none")
    ] = None,
) -> None:
    """Run psql on an instance's primary, as the superuser.

    The files of psql's -f, -o and -L are on this computer, and may have 100 MB; redirect larger files with < and >.
    A script can read further files by a relative path. Any other path is the primary's.

    Example: [bold]tuchanka psql shop -- -f schema.sql -c 'select now()'[/]
    """
    words = arguments or []
    invocation = read_invocation(words[1:] if words[:1] == ["--"] else words)
    deployment = open_as_deployed(call_of(context))
    cluster = deployment.topology.cluster_with_instance(instance)
    chosen = cluster.instance(instance)
    node = deployment.machine(run(locate_primary(deployment, cluster, chosen)))
    command = [*AS_POSTGRES.split(), "env", f"HOME={PATHS.home}", "psql", "-p", str(chosen.port)]
    raise typer.Exit(run_among_files(node, command, invocation))
