"""The distribution's exporters for PostgreSQL and PgBouncer, whose output the monitors add to ``/metrics``.

An exporter has no port. systemd starts it at the first request on a Unix socket that only the monitor, or a machine's
observer, can open. It runs as a system user of its own, and logs in by that name, without a password.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Literal

from tuchanka.base.files import File
from tuchanka.node.observer.answer import EXPORTERS, UNPRIVILEGED
from tuchanka.node.proxy.names import ProxyNames
from tuchanka.services.base import Service, Sql, unless_there
from tuchanka.services.claims import OwnedPath
from tuchanka.services.templating import fill
from tuchanka.topology.endpoint import list_proxied, list_proxy_ports
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

UNITS, ROLE = "/etc/systemd/system", "tuchanka_metrics"
CREATE_ROLE = f"""\
{unless_there("role", ROLE)}\
alter role {ROLE} login connection limit 5;
grant pg_monitor to {ROLE};
grant connect on database postgres to {ROLE};
alter role {ROLE} set search_path = pg_catalog, pg_temp;
alter role {ROLE} set default_transaction_isolation = 'read committed';
alter role {ROLE} set statement_timeout = '4s';
alter role {ROLE} set lock_timeout = '1s';
alter role {ROLE} set log_min_duration_statement = -1;
select 'alter role {ROLE} set idle_session_timeout = ''3min''' from pg_settings
  where name = 'idle_session_timeout' \\gexec
"""  # noqa: S608 - a constant
"""An exporter leaves its queries running after a scrape's end, and several versions leak connections."""
DROP_ROLE = f"select 'drop owned by {ROLE}', 'drop role {ROLE}' where to_regrole('{ROLE}') is not null \\gexec\n"
CREATE_USER = f"""\
getent passwd {ROLE} > /dev/null || useradd --system --no-create-home --home-dir / --shell /usr/sbin/nologin {ROLE}
"""


@dataclass(frozen=True, slots=True)
class Exporter:
    """The exporter of an ``instance``'s ``program``, which it finds by the connection string ``login``."""

    program: Literal["postgres", "pgbouncer"]
    instance: str
    login: str

    @property
    def purpose(self) -> str:
        """Its key in ``Packages.services``."""
        return f"{self.program} exporter"

    @property
    def unit(self) -> str:
        """The name of its units, without their type."""
        return f"tuchanka-{self.program}-exporter@{self.instance}"


def list_exporters(topology: Topology, machine: str) -> Iterator[Exporter]:
    """Yield the exporters of the machine's copies and poolers; none without ``[metrics]``."""
    if not topology.metrics:
        return
    for cluster in topology.clusters:
        is_replica = any(replica.name == machine for replica in cluster.replicas)
        for instance in (instance for instance in cluster.instances if is_replica or machine in instance.nodes):
            yield Exporter(
                "postgres", instance.name, _format_login(instance.paths.sockets, instance.port, "postgres")
            )
    for instance in list_proxied(topology, machine):
        if instance.proxy and instance.proxy.is_pooled:
            console, (port, _) = ProxyNames(instance.name).console, list_proxy_ports(topology, instance)
            yield Exporter("pgbouncer", instance.name, _format_login(console, port, "pgbouncer"))


def _format_login(directory: str, port: int, database: str) -> str:
    return f"host={directory} port={port} user={ROLE} dbname={database} sslmode=disable application_name=exporter"


class ExporterService(Service):
    """``manage.install.needs`` adds the packages, which no lab image has."""

    name = "exporters"
    removable = True

    def used(self, topology: Topology) -> bool:
        """Say whether the topology has ``[metrics]``."""
        return bool(topology.metrics)

    def is_on(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine has an exporter."""
        return any(list_exporters(topology, machine))

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file of each exporter's socket and service."""
        values = {
            "directory": EXPORTERS,
            "role": ROLE,
            "reader": "postgres" if topology.is_node(machine) else UNPRIVILEGED,
        }
        return {
            f"{UNITS}/{exporter.unit}.{kind}": File(
                fill("tuchanka.services", f"exporter.{kind}.j2", exporter=exporter, **values)
            )
            for exporter in list_exporters(topology, machine)
            for kind in ("socket", "service")
        }

    def list_paths(self, topology: Topology, machine: str) -> Iterator[OwnedPath]:
        """Yield the directory of the sockets."""
        yield OwnedPath(EXPORTERS, "the exporters' sockets")

    def sql(self, instance: Instance, secrets: Mapping[str, str]) -> tuple[Sql, ...]:
        """Return the SQL for the role that can only monitor."""
        return (Sql("postgres", CREATE_ROLE),)

    def prepare(self, topology: Topology, machine: str) -> str:
        """Return the script that creates the exporters' system user."""
        return CREATE_USER

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return the sockets."""
        return tuple(f"{exporter.unit}.socket" for exporter in list_exporters(topology, machine))
