"""The hooks of an optional service. Each adds nothing, unless a service overrides it.

A service is one module with a subclass of ``Service``, and an entry in ``registry.SERVICES``. It says what it adds;
``registry`` asks all services that a topology uses, and stages, rendering and campaigns put it in its place.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal

from tuchanka.base.files import File
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.topology.endpoint import list_trusted_subnets
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology

TLS_CERTIFICATE = "/etc/tuchanka/tls.pem"
"""A machine's own certificate, and behind it the authority's."""
EXPIRY_S = 28 * 86400
"""A certificate is reported for so long before it expires."""
TLS_KEY = "/etc/tuchanka/tls.key"
LAB_CA = "/etc/tuchanka/ca.pem"
"""The certificate of the deployment's own authority."""
DIRECTORY_CA = "/etc/tuchanka/directory-ca.pem"
PATRONI_CA, PATRONI_CERTIFICATE = "/etc/tuchanka/patroni-ca.pem", "/etc/tuchanka/patroni.pem"
"""A Patroni cluster has an authority of its own: etcd gives full access to every certificate that it trusts."""
PATRONI_CA_OF = "/etc/tuchanka/patroni-ca-{}.pem"
"""That authority on a proxy, by the name of the cluster."""
PATRONI_KEY, ETCD_KEY = "/etc/tuchanka/patroni.key", "/etc/tuchanka/etcd.key"
"""The key of that certificate, readable by the group postgres and by the group etcd."""


def and_then_primary(*faults: str) -> tuple[str, ...]:
    """Return each of these fault names, and its variant NAME-then-primary, in which the primary is lost next."""
    return tuple(name for fault in faults for name in (fault, f"{fault}-then-primary"))


def client_networks(topology: Topology, instance: Instance) -> tuple[str, ...]:
    """Return the networks whose clients may log in, as pg_hba.conf takes them."""
    return expand_networks(topology, instance.client_networks)


def list_admitted_networks(topology: Topology, instance: Instance) -> tuple[str, ...]:
    """Return the networks that a firewall must let pass: the instance's, and those of its declared databases."""
    of_databases = (network for database in instance.databases for network in database.client_networks)
    return expand_networks(topology, (*instance.client_networks, *of_databases))


def expand_networks(topology: Topology, names: tuple[str, ...]) -> tuple[str, ...]:
    """Return the networks with the sites' subnets in place of ``subnet``."""
    named = (list_trusted_subnets(topology) if network == "subnet" else (network,) for network in names)
    return tuple(dict.fromkeys(str(network) for networks in named for network in networks))


@dataclass(frozen=True, slots=True)
class Sql:
    """Statements, each with its semicolon, that the superuser runs once in a database of a new instance."""

    database: str
    statements: str


def unless_there(kind: Literal["role", "database"], name: str) -> str:
    """Return the psql line that creates a role or database unless it exists; the name must need no quoting."""
    catalogue = {"role": "pg_roles where rolname", "database": "pg_database where datname"}[kind]
    return f"select 'create {kind} \"{name}\"' where not exists (select from {catalogue} = '{name}') \\gexec\n"  # noqa: S608


class Service:
    """One optional service.

    ``on_machines``: whether it runs on machines of its own, named in ``runs`` of ``[services.NAME]``; then it is used
    where a machine runs it. ``faults`` are the names of the faults (``faults.catalogue``) that need the service.
    ``consumes`` are the secret files that ``prepare`` deletes when it has read them.
    ``removable``: ``apply`` can take the service away again.
    """

    name: ClassVar[str]
    on_machines: ClassVar[bool] = False
    removable: ClassVar[bool] = False
    faults: ClassVar[tuple[str, ...]] = ()
    consumes: ClassVar[tuple[str, ...]] = ()

    def used(self, topology: Topology) -> bool:
        """Say whether the topology uses the service; by default, whether a machine of ``[services]`` runs it."""
        return self.has_own_machine(topology)

    def has_own_machine(self, topology: Topology) -> bool:
        """Say whether the topology's table ``[services]`` has a dedicated machine that runs this service."""
        return any(self.name in machine.runs for machine in topology.services)

    def is_on(self, topology: Topology, machine: str) -> bool:
        """Say whether ``registry`` calls the service's hooks for this machine. Unless overridden, it always does."""
        return True

    def packages(self) -> tuple[str, ...]:
        """Return the nodes' packages, as keys of ``Packages.services``; none unless a subclass overrides this."""
        return ()

    def machine_packages(self) -> tuple[str, ...]:
        """Return the packages, or their purposes, for the service's own machines; none unless overridden."""
        return ()

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file that the service installs on a machine; none unless a subclass overrides this."""
        return {}

    def list_ports(self, topology: Topology, machine: str) -> Iterator[Port]:
        """Yield the ports on which the service listens on a machine; none unless a subclass overrides this."""
        yield from ()

    def list_paths(self, topology: Topology, machine: str) -> Iterator[OwnedPath]:
        """Yield the service's paths on a machine beside ``files`` and ``secret_files``; none unless overridden."""
        yield from ()

    def settings(self, topology: Topology, cluster: Cluster, instance: Instance, node: str) -> Mapping[str, str]:
        """Return PostgreSQL parameter → value, which the instance then can't set itself; none unless overridden."""
        return {}

    def hba(self, topology: Topology, cluster: Cluster, instance: Instance, node: str) -> tuple[str, ...]:
        """Return pg_hba.conf lines that precede the password rules; none unless a subclass overrides this."""
        return ()

    def secrets(self, topology: Topology) -> tuple[str, ...]:
        """Return the names, unique among all services, of the passwords to generate; none unless overridden."""
        return ()

    def sql(self, instance: Instance, secrets: Mapping[str, str]) -> tuple[Sql, ...]:
        """Return a new instance's SQL, in order, given name → password in ``secrets``; none unless overridden."""
        return ()

    def secret_files(self, topology: Topology, machine: str, secrets: Mapping[str, str]) -> Mapping[str, File]:
        """Return path → file that holds passwords, given name → password in ``secrets``; none unless overridden."""
        return {}

    def certified(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine needs a certificate of the deployment's CA; false unless overridden."""
        return False

    def recertify(self, topology: Topology, machine: str) -> str:
        """Return a shell script that makes the service load a renewed certificate; empty unless overridden."""
        return ""

    def prepare(self, topology: Topology, machine: str) -> str:
        """Return a repeatable shell script to run once a machine has its files; empty unless overridden."""
        return ""

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return the systemd units that start on boot on a machine; none unless a subclass overrides this."""
        return ()

    def check(self, topology: Topology, machine: str) -> str:
        """Return a shell script that prints a line for each problem on a machine; empty unless overridden."""
        return ""

    def promises(self, topology: Topology, cluster: Cluster, instance: Instance) -> Mapping[str, str]:
        """Return check name → the guarantee that the service adds to each fault test; none unless overridden."""
        return {}


class HostedService(Service):
    """A service that has parts only on the machines of ``[services]`` that run it."""

    on_machines = True

    def is_on(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine runs the service."""
        return any(host.name == machine and self.name in host.runs for host in topology.services)
