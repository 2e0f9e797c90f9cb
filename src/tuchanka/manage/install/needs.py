"""The instances that a machine holds, and the packages that it needs. Pure."""

from tuchanka.cluster.contract.configuration import Needs, configuration_of
from tuchanka.cluster.deployment.model import needed_by
from tuchanka.machines.systems import system_of
from tuchanka.services import registry
from tuchanka.services.archive.repository import RepositoryService, is_repository_host
from tuchanka.services.archive.service import with_version
from tuchanka.services.exporters import list_exporters
from tuchanka.services.monitor import has_exchange
from tuchanka.services.observer import is_asked
from tuchanka.services.proxy.service import ProxyService, is_pooled
from tuchanka.services.replicas import view_as_node
from tuchanka.topology.endpoint import list_proxied
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology


def instances_on(topology: Topology, machine: str) -> tuple[Instance, ...]:
    """Return the instances that have a copy on the machine."""
    every = (instance for cluster in topology.clusters for instance in cluster.instances)
    return tuple(instance for instance in every if machine in instance.nodes)


def find_hosting_needs(topology: Topology, machine: str) -> tuple[str, ...]:
    """Return the packages that the repository, the proxies and the observer need on a machine that runs them."""
    packages, proxied = list[str](), list_proxied(topology, machine)
    if topology.archive and is_repository_host(topology, machine):
        names = system_of(topology).packages.for_services(RepositoryService().machine_packages())
        packages += (with_version(topology, name) for name in names)
    if ProxyService().certified(topology, machine):
        # A node has psql, and that package may bring another major version.
        present = {"psql"} if topology.is_node(machine) else set()
        purposes = [purpose for purpose in ProxyService().machine_packages() if purpose not in present]
        names = system_of(topology).packages.for_services(purposes)
        packages += (*(name.format(topology.versions[-1]) for name in names), "nftables")
        packages += ["pgbouncer>=1.21"] if any(map(is_pooled, proxied)) else []
    return tuple(dict.fromkeys((*packages, *find_monitoring_needs(topology, machine))))


def find_monitoring_needs(topology: Topology, machine: str) -> tuple[str, ...]:
    """Return the packages of a machine's exporters, and of its observer if the nodes' monitors fetch its report."""
    purposes = [exporter.purpose for exporter in list_exporters(topology, machine)]
    exporters = system_of(topology).packages.for_services(purposes)
    return (*dict.fromkeys(exporters), *(["python3"] if is_asked(topology, machine) else []))


def needs_authority(topology: Topology, machine: str) -> bool:
    """Say whether a machine gets the certificate of the deployment's CA."""
    is_service = any(server.name == machine for server in topology.services)
    is_service |= bool(find_hosting_needs(topology, machine))
    is_needed = (
        topology.is_node(machine) or topology.is_replica(machine) or is_service or topology.environment.owns_machines
    )
    return is_needed and bool(registry.certified(topology))


def needs_of(topology: Topology, machine: str) -> Needs:
    """Return what the stacks, the instances and the services need on a machine."""
    # In a lab, these packages are in an image, or come from ``carry_hosting_packages``.
    hosted = find_hosting_needs(topology, machine) if topology.environment.has_mirror else ()
    known = system_of(topology).packages
    hosting = Needs((*hosted, *known.everywhere), "")
    if any(server.name == machine for server in topology.services):
        return hosting
    clusters = [cluster for cluster in topology.clusters if machine in needed_by(topology, [cluster])]
    every = [*(configuration_of(cluster).needs(topology, cluster, machine) for cluster in clusters), hosting]
    packages = [name for needs in every for name in needs.packages]
    if topology.is_replica(machine):  # it needs all that a node needs, except for the stack
        topology = view_as_node(topology, machine)
    for instance in instances_on(topology, machine):
        names = (known.server, *filter(None, map(known.extensions(instance.postgresql).get, instance.extensions)))
        names += instance.inherited.packages if instance.inherited else ()
        packages += (name.format(instance.postgresql) for name in (*known.node_tools, *names))
    if topology.is_node(machine):
        of_services = [name for service in registry.used(topology) for name in service.packages()]
        if of_services:
            names = (*known.for_services(of_services), known.certificate_authorities)
            packages += (with_version(topology, name) for name in names)
    if topology.is_node(machine) and has_exchange(topology) and topology.environment.has_mirror:
        packages.append(known.certificate_authorities)
    taken = "".join(dict.fromkeys(needs.taken for needs in every))
    return Needs(tuple(dict.fromkeys(packages)), taken, any(needs.watchdog for needs in every))
