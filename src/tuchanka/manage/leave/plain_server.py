"""Turns a primary's data directory into a plain PostgreSQL service of the distribution, which ``data_from`` accepts.

The data stays where it is. The server keeps its port, settings, client rules, certificate and logical slots.
"""

import posixpath
from dataclasses import dataclass, replace
from pathlib import Path

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import File
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.quoting import with_variables
from tuchanka.base.waiting import UNLIMITED_S
from tuchanka.cluster.contract.single_server import handover_of
from tuchanka.machines.base import Node
from tuchanka.machines.providers.machine import Executor
from tuchanka.machines.systems import system_of
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.manage.apply.single_server.exchange import SUFFIX, join_names
from tuchanka.node.postgres import pg_ctl, storage
from tuchanka.node.postgres.long_work import SERVER_STILL_S, Meter, psql_long
from tuchanka.node.postgres.recover import is_standby
from tuchanka.node.slots.rules import name_replica, name_stream_slot
from tuchanka.node.slots.timeouts import RESET_ROLE_DEFAULT
from tuchanka.postgres import rewind, standalone
from tuchanka.postgres.checkpoint import checkpoint
from tuchanka.postgres.config import list_secret_settings
from tuchanka.postgres.privileged_logins import list_cluster_logins
from tuchanka.postgres.single_server import read_as_postgres
from tuchanka.services import exporters
from tuchanka.services.proxy.service import render_removal
from tuchanka.stacks.common.own_objects import OWN_SESSION, list_own_roles
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

SCRIPT = Path(__file__).with_name("plain_server.sh").read_text(encoding="utf-8")
LIST_INCLUDED = """\
for file in "$0" "$0"/*.conf; do [ ! -f "$file" ] || echo "$file"; done
"""


@dataclass(frozen=True, slots=True)
class PlainServer:
    """The server that an instance becomes: the system's ``name`` for it, its ``unit``, and its directories."""

    name: str
    unit: str
    config: str
    data: str
    port: int


def describe_plain_server(topology: Topology, instance: Instance) -> PlainServer:
    """Return the name, unit and paths of the distribution's ordinary service that replaces an instance. Pure.

    The name ends in "_plain", because a later takeover needs one that differs from the instance's.
    """
    system, name = system_of(topology), f"{instance.name.replace('-', '_')}_plain"
    config = instance.paths.data if system.has_config_in_data else InstancePaths(instance.postgresql, name).config
    unit = system.server_unit.format(version=instance.postgresql, name=name)
    return PlainServer(name, unit, config, instance.paths.data, instance.port)


def list_cluster_roles(topology: Topology, instance: Instance) -> list[str]:
    """Return the roles that a cluster may have created for itself, except those of its proxies. Pure."""
    cluster = topology.cluster_with_instance(instance.name)
    return [*list_own_roles(cluster), exporters.ROLE, *(rewind.role(machine.name) for machine in topology.machines)]


def render_role_removal(topology: Topology, instance: Instance) -> str:
    """Return the repeatable SQL after which none of the deployment's passwords is valid in a copy. Pure."""
    retirement = standalone.render_retirement(list_cluster_roles(topology, instance), instance.paths.heartbeat)
    return OWN_SESSION + render_removal(instance, replace(instance, proxy=None)) + retirement + RESET_ROLE_DEFAULT


async def runs_plain_server(topology: Topology, machine: Node, instance: Instance) -> bool:
    """Say whether the distribution's unit runs the instance's data on the machine."""
    unit = describe_plain_server(topology, instance).unit
    return not (await machine.run(["systemctl", "is-active", "--quiet", unit], check=False)).status


async def make_plain_server(topology: Topology, machine: Node, instance: Instance) -> PlainServer:
    """Restart or start the machine's copy as a plain service, and drop the cluster's roles and slots. Safe to repeat.

    Nothing of the cluster may start the copy any more. Call this before ``removal``, which deletes its configuration.

    Raises:
        DeploymentError: the copy is a standby.
        CommandFailed, DeadlineExceeded: the server did not start.
    """
    server, paths = describe_plain_server(topology, instance), instance.paths
    if await is_standby(machine, instance.paths):
        what = f"{paths.data} is a standby, which may lack commits"
        raise DeploymentError(what, where=machine.name, hint="promote it first", code="no-primary")
    has_files = not (await machine.run(["test", "-e", f"{paths.config}/pg_hba.conf"], check=False)).status
    if has_files and not await runs_plain_server(topology, machine, instance):
        await _stage_config(machine, instance, server)
        if await pg_ctl.port(machine, paths) == instance.port:
            await checkpoint(machine, paths, instance.port)
    await _restart(topology, machine, instance, server)
    statements = render_role_removal(topology, instance)
    await psql_long(machine, instance.port, statements, what="the removal of the cluster's roles")
    return server


async def _read_settings(machine: Executor, path: str) -> dict[str, str]:
    """Return the settings of a configuration file, and of the files that it includes."""
    settings = dict[str, str]()
    for name, value in standalone.parse_assignments(await read_as_postgres(machine, path)):
        if name not in {"include", "include_dir", "include_if_exists"}:
            settings[name] = value
            continue
        included = posixpath.join(posixpath.dirname(path), value)
        for file in (await machine.run(["sh", "-c", LIST_INCLUDED, included], user="postgres")).stdout.splitlines():
            settings |= await _read_settings(machine, file)
    return settings


async def _stage_config(machine: Node, instance: Instance, server: PlainServer) -> None:
    """Write the server's files under names that the system ignores; postgresql.conf comes last."""
    assert isinstance(machine, Executor)  # noqa: S101 - every machine is
    paths = instance.paths
    settings = standalone.drop_cluster_settings(await _read_settings(machine, f"{paths.config}/postgresql.conf"))
    await storage.run_as_root(machine, "give", (server.config,))
    copies = standalone.relocate_own_files(settings, server.config)
    for name, copy in copies.items():
        script = 'install -m 600 "$0" "$1" && sync "$1"'
        await machine.run(["sh", "-c", script, settings[name], copy], user="postgres")
    settings |= copies | {
        "cluster_name": f"{paths.version}/{server.name}",
        "external_pid_file": f"{paths.sockets}/{paths.version}-{server.name}.pid",
        "hba_file": f"{server.config}/pg_hba.conf",
        "ident_file": f"{server.config}/pg_ident.conf",
    }
    rules = await read_as_postgres(machine, f"{paths.config}/pg_hba.conf")
    texts = {
        "pg_hba.conf": standalone.drop_cluster_rules(rules, list_cluster_logins(instance)),
        "pg_ident.conf": await read_as_postgres(machine, f"{paths.config}/pg_ident.conf"),
        "postgresql.conf": standalone.render_settings(settings),
    }
    for name, text in texts.items():
        # Debian's psql reads the port from postgresql.conf, as the user who runs it.
        mode = 0o644 if name == "postgresql.conf" and not list_secret_settings(settings) else 0o640
        await machine.put(
            {f"{server.config}/{name}.plain": File(text, mode=mode, owner="postgres", group="postgres")}
        )


async def _restart(topology: Topology, machine: Node, instance: Instance, server: PlainServer) -> None:
    """Restart an instance's data under the distribution's unit ``server``, without the cluster's slots and VIPs.

    The script activates the configuration that ``_stage_config`` has written, and finishes even if this command dies.
    """
    paths, cluster = instance.paths, topology.cluster_with_instance(instance.name)
    names = [member.name for member in topology.machines if member not in (topology.witness, *topology.services)]
    slots = {*map(handover_of(cluster).name_slot, names), *map(name_stream_slot, names), *map(name_replica, names)}
    script = with_variables(
        f"add_service() {{\n{system_of(topology).commands.add_service}}}\n{SCRIPT}",
        unit=server.unit,
        version=paths.version,
        data=paths.data,
        programs=paths.programs,
        port=instance.port,
        sockets=paths.sockets,
        config=server.config,
        own=InstancePaths(paths.version, server.name).config,
        suffix=SUFFIX,
        dropped=join_names(sorted(standalone.OF_REPLICATION)),
        slots=" ".join(sorted(slots)),
        vips=" ".join(str(vip.address) for vip in instance.vips),
    )
    work = run_to_its_end(machine, "restart", script, [], UNLIMITED_S)
    what = f"the start of {server.unit}"
    await Meter(machine, servers=[paths.data]).watch(work, what=what, still_s=SERVER_STILL_S)
