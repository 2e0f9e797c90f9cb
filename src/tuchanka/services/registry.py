"""Every service, and what those that a topology uses add together. Pure."""

from collections.abc import Mapping

from tuchanka.base.errors import TopologyError
from tuchanka.base.files import File
from tuchanka.services.accounts.nodes import AccountsService
from tuchanka.services.accounts.servers import DirectoryService, KdcService
from tuchanka.services.archive.repository import RepositoryService
from tuchanka.services.archive.service import ArchiveService
from tuchanka.services.base import EXPIRY_S, TLS_CERTIFICATE, Service, Sql
from tuchanka.services.exporters import ExporterService
from tuchanka.services.extensions import Extensions, Jobs
from tuchanka.services.heartbeat import Heartbeat
from tuchanka.services.links import RoutesService
from tuchanka.services.monitor import MonitorService
from tuchanka.services.observer import ObserverService
from tuchanka.services.proxy.service import ProxyService
from tuchanka.services.recorder import RecorderService
from tuchanka.services.replicas import ReplicaService
from tuchanka.services.store.service import StoreService
from tuchanka.services.tls import TlsService
from tuchanka.services.zabbix.service import ZabbixAgents, ZabbixService
from tuchanka.topology.endpoint import list_proxy_hosts
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology

SERVICES: tuple[Service, ...] = (
    *(Extensions(), Heartbeat(), TlsService()),
    *(StoreService(), RepositoryService(), ArchiveService()),
    *(KdcService(), DirectoryService(), AccountsService()),
    *(ZabbixService(), ZabbixAgents(), RecorderService(), MonitorService(), ObserverService()),
    *(ProxyService(), Jobs(), ReplicaService(), RoutesService(), ExporterService()),
)

EXPIRES = f"""\
[ -e {TLS_CERTIFICATE} ] && command -v openssl > /dev/null || exit 0
if ! openssl x509 -noout -checkend {EXPIRY_S} -in {TLS_CERTIFICATE} > /dev/null; then
    echo "its certificate is valid until $(openssl x509 -noout -enddate -in {TLS_CERTIFICATE} | cut -d = -f 2)"
fi
"""
"""Tells of a certificate that expires soon. A missing certificate is for ``plan`` to report."""


def must_be_provided(topology: Topology) -> None:
    """Raise ``TopologyError`` if a machine's ``runs`` names a service that does not exist."""
    known = [service.name for service in SERVICES if service.on_machines]
    for machine in topology.services:
        for index, name in enumerate(machine.runs):
            if name not in known:
                raise TopologyError(
                    f"there is no service called {name!r}",
                    where=f"{topology.source}: services.{machine.name}.runs[{index}]",
                    hint=f"choose from: {', '.join(known)}" if known else "remove the entry",
                    code="unknown-service",
                )


def used(topology: Topology, machine: str | None = None) -> tuple[Service, ...]:
    """Return the services that the topology has, or only those with a part on ``machine``."""
    services = (service for service in SERVICES if service.used(topology))
    return tuple(service for service in services if machine is None or service.is_on(topology, machine))


def packages() -> tuple[str, ...]:
    """Return the labels of the packages that the nodes need for any optional service, used or not, each once.

    They add a few megabytes to a lab image that every topology can use; an image for each choice would take minutes.
    """
    return tuple(dict.fromkeys(name for service in SERVICES for name in service.packages()))


def files(topology: Topology, machine: str) -> dict[str, File]:
    """Return path → file of the services on a machine."""
    return {
        path: file for service in used(topology, machine) for path, file in service.files(topology, machine).items()
    }


def settings(topology: Topology, cluster: Cluster, instance: Instance, node: str) -> dict[str, str]:
    """Return PostgreSQL parameter → value of the services on a node of the instance."""
    return {
        name: value
        for service in used(topology)
        for name, value in service.settings(topology, cluster, instance, node).items()
    }


def hba(topology: Topology, cluster: Cluster, instance: Instance, node: str) -> tuple[str, ...]:
    """Return the services' lines of pg_hba.conf on a node of the instance."""
    return tuple(line for service in used(topology) for line in service.hba(topology, cluster, instance, node))


def secrets(topology: Topology) -> tuple[str, ...]:
    """Return the names of the passwords to generate for the topology's optional services, such as the proxy."""
    return tuple(dict.fromkeys(name for service in used(topology) for name in service.secrets(topology)))


def machine_packages(topology: Topology) -> tuple[str, ...]:
    """Return the distinct packages for the dedicated machines of optional services, such as the S3 store or KDC."""
    return tuple(
        dict.fromkeys(
            name
            for service in used(topology)
            if service.has_own_machine(topology)
            for name in service.machine_packages()
        )
    )


def secret_files(topology: Topology, machine: str, passwords: Mapping[str, str]) -> dict[str, File]:
    """Return path → file of the services on a machine that hold passwords."""
    return {
        path: file
        for service in used(topology, machine)
        for path, file in service.secret_files(topology, machine, passwords).items()
    }


def certified(topology: Topology) -> tuple[str, ...]:
    """Return the machines that need a certificate of the lab's authority."""
    names = (machine.name for machine in topology.machines)
    return tuple(name for name in names if any(service.certified(topology, name) for service in used(topology, name)))


def recertify(topology: Topology, machine: str) -> str:
    """Return the script that makes a machine's services load its renewed certificate."""
    return "\n".join(
        service.recertify(topology, machine)
        for service in used(topology, machine)
        if service.certified(topology, machine)
    )


def prepare(topology: Topology, machine: str) -> tuple[str, ...]:
    """Return the scripts that a machine runs once its files are in place."""
    return tuple(script for service in used(topology, machine) if (script := service.prepare(topology, machine)))


def units(topology: Topology, machine: str) -> tuple[str, ...]:
    """Return the units of systemd that start on boot on a machine."""
    return tuple(unit for service in used(topology, machine) for unit in service.units(topology, machine))


def sql(topology: Topology, instance: Instance, passwords: Mapping[str, str]) -> tuple[Sql, ...]:
    """Return the SQL that the services run in a new instance, in the order of execution."""
    return tuple(statements for service in used(topology) for statements in service.sql(instance, passwords))


def checks(topology: Topology, machine: str) -> tuple[str, ...]:
    """Return the scripts that print the problems of the services on a machine."""
    certificate = (EXPIRES,) if machine in certified(topology) else ()
    return (
        *certificate,
        *(script for service in used(topology, machine) if (script := service.check(topology, machine))),
    )


def needed_by(fault: str, topology: Topology) -> str:
    """Return an optional service that the topology lacks for injecting the ``fault``; empty if it lacks none.

    Of the services that run on dedicated machines, any one that lists the fault is enough. A proxy may run anywhere.
    """
    if fault in ProxyService.faults and list_proxy_hosts(topology):
        return ""
    present = [service for service in used(topology) if not service.on_machines or service.has_own_machine(topology)]
    has_machine = any(service.on_machines and fault in service.faults for service in present)
    lacking = (service for service in SERVICES if fault in service.faults and service not in present)
    return next((service.name for service in lacking if not (service.on_machines and has_machine)), "")


def machines_for(fault: str, topology: Topology) -> tuple[str, ...]:
    """Return the machines into which the named ``fault`` of a service can be injected, the archive's host first."""
    if fault in ProxyService.faults:
        return tuple(host.name for host in list_proxy_hosts(topology))
    needed = {service.name for service in SERVICES if service.on_machines and fault in service.faults}
    archive_host = topology.archive and (topology.archive.store or topology.archive.host)
    machines = [machine.name for machine in topology.services if needed.intersection(machine.runs)]
    return tuple(sorted(machines, key=lambda name: name != archive_host))


def promises(topology: Topology, cluster: Cluster, instance: Instance) -> dict[str, str]:
    """Return check name → the guarantee, in words, that optional services add to each fault test of the instance."""
    return {
        name: text
        for service in used(topology)
        for name, text in service.promises(topology, cluster, instance).items()
    }
