"""What a node's monitor knows of the topology, in a file that the standard library can read. Pure."""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from ipaddress import IPv4Address
from typing import Any

from tuchanka.services.base import expand_networks
from tuchanka.services.monitor import has_exchange
from tuchanka.services.observer import list_observed
from tuchanka.topology.failover import Fencing, FencingDevice, Patroni, Synchronous
from tuchanka.topology.instance import Instance, Vip
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.monitoring import Metrics
from tuchanka.topology.network import Proxy, Witness
from tuchanka.topology.replicas import Replica
from tuchanka.topology.types import Cluster, Node, Topology

ADDRESSES = ("address", "client_address", "private_address", "bmc", "vip")


@dataclass(frozen=True, slots=True)
class MonitorSettings:
    """The settings of one node. The networks of ``metrics`` are in CIDR notation."""

    deployment: str
    node: str
    cluster: Cluster
    witness: Witness | None
    notifies: bool
    metrics: Metrics | None
    observers: Mapping[str, str] = field(default_factory=dict)
    """The addresses of the other machines whose reports the monitor fetches."""

    @property
    def has_exchange(self) -> bool:
        """Whether the monitor polls the other machines, which it does only for notifications or metrics."""
        return bool(self.notifies or self.metrics)

    @property
    def machines(self) -> dict[str, str]:
        """The addresses of all machines whose reports the monitor reads."""
        return {**{node.name: str(node.address) for node in self.cluster.nodes}, **self.observers}

    def choose_source(self, machine: str) -> str:
        """Return the source address for a connection to a machine; with two networks, an observer's route decides."""
        is_routed = machine in self.observers and has_two_networks(self.cluster)
        return "" if is_routed else str(self.cluster.node(self.node).address)


def make_settings(topology: Topology, node: str) -> MonitorSettings:
    """Return a node's settings, without the keys that may hold a secret or an administrator's own path."""
    cluster, metrics = topology.cluster_of(node), topology.metrics
    devices = tuple(replace(device, parameters={}, password_file=None) for device in cluster.fencing.devices)
    instances = tuple(
        replace(instance, settings={}, hba=(), jobs=(), inherited=None, requires=None, databases=(), roles=())
        for instance in cluster.instances
    )
    # A measured watchdog changes the factor without a change of the topology.
    cluster = replace(cluster, instances=instances, fencing=replace(cluster.fencing, devices=devices), reset_factor=1)
    cluster = replace(cluster, replicas=tuple(replace(replica, settings={}) for replica in cluster.replicas))
    if metrics:
        metrics = replace(metrics, client_networks=expand_networks(topology, metrics.client_networks))
    asked = (name for name in list_observed(topology, cluster) if has_exchange(topology))
    observers = {name: str(topology.machine(name).address) for name in asked}
    return MonitorSettings(topology.name, node, cluster, topology.witness, bool(topology.notify), metrics, observers)


def write_settings(settings: MonitorSettings) -> str:
    """Return a monitor's settings as JSON text, with addresses as strings; no file is written."""
    members = asdict(settings)
    for instance in members["cluster"]["instances"]:
        del instance["databases"], instance["roles"]
    return json.dumps(members, default=str, indent=1) + "\n"


def read_settings(text: str) -> MonitorSettings:
    """Parse a monitor's settings from the JSON text of ``write_settings``."""
    settings = json.loads(text, object_hook=_freeze_lists)
    settings |= {
        "cluster": _build_cluster(**settings["cluster"]),
        "witness": settings["witness"] and Witness(**_parse_addresses(settings["witness"])),
        "metrics": settings["metrics"] and Metrics(**settings["metrics"]),
    }
    return MonitorSettings(**settings)


def _build_cluster(nodes: Any, instances: Any, replicas: Any, fencing: Any, patroni: Any, **plain: Any) -> Cluster:
    """Return a cluster from the keys of its JSON object; the named arguments are nested, and need conversion."""
    devices = tuple(FencingDevice(**device) for device in fencing["devices"])
    return Cluster(
        nodes=tuple(Node(**_parse_addresses(node)) for node in nodes),
        instances=tuple(_build_instance(**instance) for instance in instances),
        replicas=tuple(Replica(**_parse_addresses(replica)) for replica in replicas),
        fencing=Fencing(**fencing | {"devices": devices}),
        patroni=Patroni(**patroni),
        **plain,
    )


def _build_instance(primary_vip: Any, standby_vips: Any, synchronous: Any, proxy: Any, **plain: Any) -> Instance:
    """Return an instance from the keys of its JSON object; the named arguments are nested, and need conversion."""
    return Instance(
        primary_vip=Vip(**_parse_addresses(primary_vip)),
        standby_vips=tuple(Vip(**_parse_addresses(vip)) for vip in standby_vips),
        synchronous=synchronous and Synchronous(**synchronous),
        proxy=proxy and Proxy(**_parse_addresses(proxy)),
        **plain,
    )


def _freeze_lists(members: dict[str, Any]) -> dict[str, Any]:
    """Return a JSON object with tuples in place of its lists, as the topology's types have them."""
    return {name: tuple(value) if isinstance(value, list) else value for name, value in members.items()}


def _parse_addresses(members: dict[str, Any]) -> dict[str, Any]:
    """Return the JSON object of a machine, a proxy or a VIP with its addresses parsed."""
    return members | {name: IPv4Address(members[name]) for name in ADDRESSES if members.get(name)}
