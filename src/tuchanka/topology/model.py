"""What checks a topology file: pydantic's models, made from the keys that the topology's own classes declare."""

from collections.abc import Mapping
from dataclasses import dataclass, fields
from functools import cache
from types import GenericAlias, UnionType
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, get_args, get_origin

from pydantic import BaseModel, ConfigDict, Field, create_model

from tuchanka.topology import (
    database_values,
    databases,
    failover,
    found,
    machines,
    monitoring,
    network,
    requirements,
    services,
    types,
    values,
)
from tuchanka.topology.instance import Instance, Vip
from tuchanka.topology.key import Key, default_of, key_of
from tuchanka.topology.replicas import Replica

TABLES: Mapping[type, str] = {
    network.Site: "``[sites.SITE]``.",
    network.Proxy: "``proxy``.",
    types.Node: "``[clusters.CLUSTER.nodes.NODE]``.",
    Replica: "``[clusters.CLUSTER.replicas.NAME]``.",
    network.Witness: "``[witness]``.",
    services.ServiceMachine: "``[services.NAME]``.",
    Vip: "``primary_vip`` and each of ``standby_vips``.",
    failover.Synchronous: "``synchronous``.",
    services.Job: "``[[clusters.CLUSTER.instances.INSTANCE.jobs]]``.",
    requirements.Requirements: "``requires``.",
    databases.Database: "``[clusters.CLUSTER.instances.INSTANCE.databases.NAME]``.",
    databases.Role: "``[clusters.CLUSTER.instances.INSTANCE.roles.NAME]``.",
    Instance: "``[clusters.CLUSTER.instances.INSTANCE]``.",
    failover.FencingDevice: "``[clusters.CLUSTER.fencing.devices.NODE]``.",
    failover.Fencing: "``[clusters.CLUSTER.fencing]``.",
    failover.Patroni: "``[clusters.CLUSTER.patroni]``; the names and the least values are Patroni's own.",
    types.Cluster: "``[clusters.CLUSTER]``.",
    found.FoundCluster: "``[clusters.CLUSTER.found]``.",
    found.FoundInstance: "``[clusters.CLUSTER.instances.INSTANCE.found]``.",
    network.Network: "``[network]``.",
    machines.Limits: "``[machine]``.",
    machines.Ssh: "``[ssh]``.",
    machines.Libvirt: "``[libvirt]``.",
    services.Heartbeat: "``[heartbeat]``.",
    found.Drills: "``[drills]``.",
    failover.Helpers: "``[helpers]``.",
    services.Archive: "``[archive]``.",
    services.SecondRepository: "``[archive.second]``.",
    services.Directory: "``[accounts.directory]``.",
    services.Realm: "``[accounts.kerberos]``.",
    services.Accounts: "``[accounts]``.",
    monitoring.Notify: "``[notify]``.",
    monitoring.Receiver: "``[notify.receivers.NAME]``.",
    monitoring.Metrics: "``[metrics]``.",
    types.Topology: "The whole file.",
}
"""What editors show of each table."""
VALUES: Mapping[str, Any] = vars(values) | vars(database_values)
"""The types that a ``Key`` can name."""
IN_THE_SCHEMA: Mapping[type, str] = {machines.Limits: "Machine", services.Realm: "Kerberos"}
"""Where the schema has another name for a table than its class."""


@dataclass
class _PatroniKeys:
    ttl: Annotated[
        int | None,
        Key("the lifetime of the leader lock in seconds; by default 30, or 20 with `tight`", least=20, most=3600),
    ] = None
    loop_wait: Annotated[
        int | None,
        Key("the interval of Patroni's main loop in seconds; by default 10, or 1 with `tight`", least=1, most=600),
    ] = None
    retry_timeout: Annotated[
        int | None,
        Key(
            "how many seconds Patroni retries requests to etcd and PostgreSQL; by default 10, or 3 with `tight`",
            least=3,
            most=600,
        ),
    ] = None
    primary_start_timeout: Annotated[
        int | None,
        Key(
            "how many seconds a crashed primary may take to recover before a failover; by default 300",
            least=0,
            most=86400,
        ),
    ] = None
    maximum_lag_on_failover: Annotated[
        int | None,
        Key(
            "how many bytes of WAL a standby may lack and still be promoted; by default 1048576, and unlimited "
            "for a synchronous instance",
            least=0,
        ),
    ] = None
    failsafe_mode: Annotated[
        bool | None, Key("keep the primary running without etcd while it reaches all other nodes; by default false")
    ] = None
    synchronous_mode_strict: Annotated[
        bool | None,
        Key("block commits while there is no synchronous standby; by default true with three or more copies"),
    ] = None


@dataclass
class _ClusterKeys:
    postgresql: Annotated[
        int | None,
        Key("the default major version of the cluster's instances; by default the top-level `postgresql`", "Version"),
    ] = None


@dataclass
class _TopKeys:
    postgresql: Annotated[
        int,
        Key(
            "the default major version of PostgreSQL, which a cluster or an instance can override; "
            "labs support 15, 17 and 18",
            "Version",
        ),
    ] = types.OWN_VERSION


ONLY_IN_THE_FILE = {
    failover.Patroni: fields(_PatroniKeys),
    types.Cluster: fields(_ClusterKeys),
    types.Topology: fields(_TopKeys),
}
"""Keys without a field of their own: ``load`` lays them over other fields."""


class Table(BaseModel):
    """A table as the file has it: frozen, nothing unknown, nothing converted. Its keys go by the fields' names."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True, defer_build=True)
    stands_for: ClassVar[type[Any]]

    if TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any: ...


@cache
def model_of(kind: Any) -> type[Table]:
    """Return the pydantic model that validates the TOML table of the topology's dataclass ``kind``."""
    keys = {
        field.name: _field(get_args(field.type)[0], key, default_of(field, key))
        for field in (*fields(kind), *ONLY_IN_THE_FILE.get(kind, ()))
        if (key := key_of(field))
    }
    name = f"{IN_THE_SCHEMA.get(kind, kind.__name__)}Input"
    model = create_model(name, __base__=Table, __doc__=TABLES[kind], **keys)
    model.stands_for = kind
    return model


def _field(kind: Any, key: Key, default: Any) -> Any:
    """Return the type and the pydantic ``Field`` of a TOML key, as ``create_model`` takes them."""
    file_type = _type_in_file(kind, key.value, key.names)
    if kind in TABLES and default == {}:
        default = file_type()
    elif isinstance(default, tuple):
        default = list(default)
    low, high = ("ge", "le") if file_type in (int, float) else ("min_length", "max_length")
    bounds: dict[str, Any] = {low: key.least, high: key.most}
    rules = Field(default, alias=key.called or None, description=key.meaning, **bounds)
    return (file_type | None if default is None else file_type), rules


def _type_in_file(kind: Any, value: str, names: str = "") -> Any:
    """Return the type that pydantic validates for a field of type ``kind``: a tuple becomes a list.

    ``value`` and ``names`` name constrained types in ``values``. With ``names``, a tuple is a table with such keys.
    """
    origin, inside = get_origin(kind), get_args(kind)
    if origin is UnionType:  # with None, for which TOML has no word
        return _type_in_file(inside[0], value, names)
    if origin is tuple and not names:
        return GenericAlias(list, _type_in_file(inside[0], value))
    if origin in (tuple, Mapping):
        element = _type_in_file(inside[0 if origin is tuple else 1], value)
        return GenericAlias(dict, (VALUES[names] if names else str, element))
    if kind in TABLES:
        return model_of(kind)
    return VALUES[value] if value else kind


TopologyInput = model_of(types.Topology)
