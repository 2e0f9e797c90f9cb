"""What a node's monitor knows of the topology, in a file that the standard library can read. Pure."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from importlib import import_module
from ipaddress import IPv4Address
from typing import Any

from tuchanka.services.monitor import has_exchange
from tuchanka.services.observer import list_observed
from tuchanka.topology.endpoint import list_trusted_subnets
from tuchanka.topology.monitoring import Metrics
from tuchanka.topology.network import Witness
from tuchanka.topology.types import Cluster, Topology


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
        """Whether the monitor asks the other machines."""
        return bool(self.notifies or self.metrics)


def make_settings(topology: Topology, node: str) -> MonitorSettings:
    """Return a node's settings, without the keys that may hold a secret or an administrator's own path."""
    cluster, metrics = topology.cluster_of(node), topology.metrics
    devices = tuple(replace(device, parameters={}, password_file=None) for device in cluster.fencing.devices)
    instances = tuple(
        replace(instance, settings={}, hba=(), jobs=(), inherited=None, requires=None)
        for instance in cluster.instances
    )
    # A measured watchdog changes the factor without a change of the topology.
    cluster = replace(cluster, instances=instances, fencing=replace(cluster.fencing, devices=devices), reset_factor=1)
    cluster = replace(cluster, replicas=tuple(replace(replica, settings={}) for replica in cluster.replicas))
    if metrics:
        named = (list_trusted_subnets(topology) if name == "subnet" else (name,) for name in metrics.client_networks)
        metrics = replace(metrics, client_networks=tuple(str(network) for networks in named for network in networks))
    asked = (name for name in list_observed(topology, cluster) if has_exchange(topology))
    observers = {name: str(topology.machine(name).address) for name in asked}
    return MonitorSettings(topology.name, node, cluster, topology.witness, bool(topology.notify), metrics, observers)


def write_settings(settings: MonitorSettings) -> str:
    """Return the text of the file, in which each object names its class."""
    return json.dumps(settings, default=_encode, indent=1) + "\n"


def read_settings(text: str) -> MonitorSettings:
    """Read what ``write_settings`` wrote."""
    settings: MonitorSettings = json.loads(text, object_hook=_decode)
    return settings


def _encode(value: Any) -> dict[str, Any]:
    kind = f"{type(value).__module__}:{type(value).__name__}"
    if isinstance(value, IPv4Address):
        return {"@": kind, "address": str(value)}
    members = {member.name: getattr(value, member.name) for member in fields(value)}
    return {"@": kind, **members}


def _decode(members: dict[str, Any]) -> Any:
    members = {name: tuple(value) if isinstance(value, list) else value for name, value in members.items()}
    if "@" not in members:
        return members
    module, _, name = members.pop("@").partition(":")
    return getattr(import_module(module), name)(**members)
