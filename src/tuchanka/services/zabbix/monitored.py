"""What the program beside the Zabbix server is told of the clusters, in a file there. Pure."""

from dataclasses import dataclass, replace

from pydantic import TypeAdapter

from tuchanka.topology.inheritance import with_inheritance
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.types import Cluster, Topology

MONITORED = "/etc/tuchanka/monitored.json"


@dataclass(frozen=True, slots=True)
class Monitored:
    """The clusters, and machine → address of all that are asked: the nodes, and the machines for services.

    Schedules of jobs are read in the ``timezone``.
    """

    timezone: str
    machines: dict[str, str]
    clusters: tuple[Cluster, ...]


def monitored(topology: Topology) -> Monitored:
    """Return what there is to watch; nothing by which a fencing device could be used is in it."""
    return Monitored(
        topology.timezone,
        {one.name: str(one.address) for one in topology.machines if one is not topology.witness},
        tuple(_without_keys(cluster) for cluster in with_inheritance(topology, {}).clusters),
    )


def _without_keys(cluster: Cluster) -> Cluster:
    devices = tuple(replace(one, parameters={}, password_file=None) for one in cluster.fencing.devices)
    instances = tuple(replace(instance, requires=None) for instance in cluster.instances)
    return replace(cluster, instances=instances, fencing=replace(cluster.fencing, devices=devices))


def write_monitored(found: Monitored) -> str:
    """Return the file's text."""
    unused = {"nodes": {"__all__": {"client_address"}}}
    declarations = {"instances": {"__all__": {"databases", "roles"}}}
    omitted = {
        number: declarations if has_two_networks(cluster) else declarations | unused
        for number, cluster in enumerate(found.clusters)
    }
    return TypeAdapter(Monitored).dump_json(found, indent=2, exclude={"clusters": omitted}).decode() + "\n"


def read_monitored(text: str) -> Monitored:
    """Read what ``write_monitored`` wrote."""
    return TypeAdapter(Monitored).validate_json(text)
