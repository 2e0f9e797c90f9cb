"""The table of a PostgreSQL instance, and its VIPs."""

from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address
from typing import Annotated, Literal

from tuchanka.base.instance_paths import InstancePaths, for_version
from tuchanka.topology.databases import Database, Role
from tuchanka.topology.failover import Synchronous
from tuchanka.topology.found import FoundInstance
from tuchanka.topology.key import Key
from tuchanka.topology.network import Proxy
from tuchanka.topology.requirements import Requirements
from tuchanka.topology.services import Job
from tuchanka.topology.single_server import Inheritance

SYNC_SINCE = 17
"""The first major version of PostgreSQL that synchronizes logical slots."""


@dataclass(frozen=True, slots=True)
class Vip:
    """A floating IP address kept by Pacemaker; ``name`` is also its host name."""

    name: Annotated[str, Key("the VIP's host name, which may be the instance's name", "HostName")]
    address: Annotated[IPv4Address, Key("the VIP's IPv4 address", "Address")]
    resource: Annotated[
        str | None, Key("adopted clusters only: the name of the VIP's Pacemaker resource", "OwnName")
    ] = None


NO_VIP = Vip("", IPv4Address(0))
"""That of a primary which clients find in another way: see ``endpoint``."""


@dataclass(frozen=True, slots=True)
class Instance:
    """A PostgreSQL database cluster (data directory, port), kept on ``nodes``; ``home`` is preferred.

    ``postgresql`` is its major version: the instances of a cluster may have different ones, as during an upgrade.
    ``failback``: whether the primary goes back to ``home`` by itself, or waits for a switchover. ``settings`` are the
    last lines of postgresql.conf; ``accept`` names those that are meant although they give up a guarantee.
    ``archive``: whether it is archived, where the topology has an archive. ``jobs`` are those of pg_cron.
    ``roles`` include the owners, writers and readers of the ``databases``; both are sorted by name.
    """

    name: str
    port: Annotated[
        int,
        Key(
            "PostgreSQL's TCP port; the cluster software reserves 2224, 3121 and 5403",
            "Port",
            default=5432,
            hint="add an instance with that port, and copy the data with 'tuchanka move'",
        ),
    ]
    home: Annotated[
        str,
        Key("the preferred node of the primary; by default the first", "HostName", default=None, change="in place"),
    ]
    nodes: Annotated[
        tuple[str, ...],
        Key(
            "the nodes that have a copy of the instance; by default all nodes of the cluster",
            "HostName",
            default=None,
            least=1,
            change="members",
        ),
    ]
    postgresql: Annotated[
        int,
        Key(
            "the instance's major version of PostgreSQL; by default the cluster's version",
            "Version",
            default=None,
            hint="run 'tuchanka upgrade INSTANCE --to VERSION' to change the version",
        ),
    ]
    primary_vip: Annotated[
        Vip,
        Key("the primary's virtual IP address (VIP), if all nodes share a subnet", default=None, all_keys="VIP"),
    ]
    standby_vips: Annotated[
        tuple[Vip, ...],
        Key("a list of VIPs for read-only clients, at most one per standby", default=[], all_keys="standby VIPs"),
    ]
    synchronous: Annotated[
        Synchronous | None,
        Key(
            "how commits wait for standbys; `false` makes replication asynchronous, so a failover can lose commits",
            default=None,
            all_keys="in place",
        ),
    ]
    failback: Annotated[
        Literal["wait", "automatic"],
        Key(
            "how the primary returns to `home` after a failover: `wait` for `tuchanka switchover`, or `automatic`",
            default="wait",
            change="in place",
        ),
    ]
    settings: Annotated[
        Mapping[str, str],
        Key(
            "additional PostgreSQL parameters: strings, numbers or booleans; a value can't contain quotes, "
            "backslashes, backquotes or `$`",
            "ParameterValue",
            names="Parameter",
            default={},
            change="in place",
        ),
    ]
    accept: Annotated[
        tuple[str, ...],
        Key(
            "the parameters that may weaken a guarantee, such as durability, or differ between the nodes",
            "ParameterName",
            default=[],
            change="in place",
        ),
    ]
    archive: Annotated[
        bool,
        Key(
            "whether the instance's WAL and backups are archived, if `[archive]` is configured",
            default=True,
            change="services",
        ),
    ]
    extensions: Annotated[
        tuple[str, ...],
        Key("the extensions that are created in every new database", "Extension", default=[], change="services"),
    ]
    jobs: Annotated[
        tuple[Job, ...],
        Key(
            "the jobs that `pg_cron` runs on the primary; each job is a table with `name`, `schedule`, `database` "
            "and `command`",
            default=[],
            all_keys="services",
        ),
    ]
    hba: Annotated[
        tuple[str, ...],
        Key(
            "additional lines of `pg_hba.conf`, placed before the rules for `client_networks`",
            "HbaRule",
            change="in place",
        ),
    ] = ()
    ssl: Annotated[
        Literal["on", "required"],
        Key(
            "`required`: unencrypted TCP connections are refused; `on`: clients may also connect without TLS; by "
            'default `required`, except with `data_from` or `settings.ssl = "off"`',
            default=None,
            change="in place",
        ),
    ] = "required"
    listen_addresses: Annotated[
        tuple[str, ...],
        Key(
            "the addresses on which PostgreSQL listens, in addition to the addresses that the cluster needs",
            "ListenAddress",
            change="in place",
        ),
    ] = ("*",)
    client_networks: Annotated[
        tuple[str, ...],
        Key(
            "the IPv4 or IPv6 networks from which clients may log in with a password; `subnet` stands for the "
            "sites' subnets, except for a subnet that has only the witness",
            "AnyClientNetwork",
            change="in place",
        ),
    ] = ("subnet",)
    privileged_clients: Annotated[
        bool,
        Key(
            "whether `postgres` and the cluster's own roles may log in from `client_networks`; by default, and "
            "unless `hba` names them, those roles log in only from its machines, and `postgres` not over TCP",
            default=None,
            change="in place",
        ),
    ] = False
    max_lag_bytes: Annotated[
        int | None,
        Key(
            "the RPO limit, such as `16MiB`: a standby that lacks more WAL is not promoted; by default there is no "
            "limit, except for Patroni's `maximum_lag_on_failover`",
            "Lag",
            called="max_lag",
            change="in place",
        ),
    ] = None
    data_directory: Annotated[
        str | Mapping[str, str] | None,
        Key(
            "the data directory on each node, in which `{version}` stands for the major version, or a table with a "
            "path for each version; by default `/var/lib/postgresql/VERSION/INSTANCE`",
            "Directory",
            change="directory",
        ),
    ] = None
    wal_directory: Annotated[
        str | Mapping[str, str] | None,
        Key(
            "the WAL directory, in the same form as `data_directory`; by default `pg_wal` in the data directory",
            "Directory",
            change="directory",
        ),
    ] = None
    found: Annotated[FoundInstance | None, Key("adopted clusters only: the instance's existing names and paths")] = (
        None
    )
    data_from: Annotated[
        str | None,
        Key("servers only: the node whose single server, on this port, has the data", "HostName", change="in place"),
    ] = None
    replica_settings: Annotated[
        Mapping[str, str] | None,
        Key(
            "the values of `max_connections` and similar limits on replicas outside the topology; while such a "
            "replica exists, `apply` raises a limit only up to its value here",
            "ParameterValue",
            names="Parameter",
            change="in place",
        ),
    ] = None
    proxy: Annotated[Proxy | None, Key("HAProxy and PgBouncer in front of the instance", all_keys="proxy")] = None
    role_check: Annotated[
        bool, Key("answer HTTP role checks under Pacemaker, even with a VIP and no proxy", change="in place")
    ] = False
    failover_slots: Annotated[
        bool,
        Key(
            "keep logical slots that have the option `failover` through a failover; by default true from "
            "PostgreSQL 17, unless `failback` or `settings` rule it out",
            default=None,
            change="in place",
        ),
    ] = False
    accept_loss: Annotated[
        bool,
        Key(
            "whether an automatic rejoin may discard the commits that a failover has lost, after saving their WAL",
            change="in place",
        ),
    ] = False
    requires: Annotated[Requirements | None, Key("what each node must have installed", all_keys="in place")] = None
    databases: Annotated[
        tuple[Database, ...],
        Key("the applications' databases; none is ever dropped", names="SqlName", default={}, all_keys="in place"),
    ] = ()
    roles: Annotated[
        tuple[Role, ...],
        Key(
            "the applications' roles; a role that a database names needs no table",
            names="SqlName",
            default={},
            all_keys="in place",
        ),
    ] = ()
    inherited: Inheritance | None = None
    role_prefix: str = ""

    @property
    def has_vip(self) -> bool:
        """Whether a VIP follows its primary."""
        return self.primary_vip != NO_VIP

    @property
    def resource(self) -> str:
        """The instance's name in Pacemaker or Patroni, which may differ in an adopted cluster."""
        return (self.found and self.found.resource) or self.name

    @property
    def is_pair(self) -> bool:
        """Whether it is a synchronous pair: the primary keeps committing alone if its standby is lost."""
        return self.synchronous is not None and self.synchronous.fallback

    @property
    def proxy_vip(self) -> Vip | None:
        """The VIP that follows a working proxy, whichever node is the primary."""
        name = f"{self.name.replace('_', '-').strip('-')}-proxy"
        return Vip(name, self.proxy.vip) if self.proxy and self.proxy.vip else None

    @property
    def server_vips(self) -> tuple[Vip, ...]:
        """The primary VIP, then the standby VIPs."""
        return (self.primary_vip, *self.standby_vips) if self.has_vip else self.standby_vips

    @property
    def vips(self) -> tuple[Vip, ...]:
        """The servers' VIPs, then the proxies' VIP with each of its addresses."""
        if not (self.proxy and self.proxy_vip):
            return self.server_vips
        return (*self.server_vips, *(Vip(self.proxy_vip.name, address) for address in self.proxy.vip_addresses))

    @property
    def paths(self) -> InstancePaths:
        """The instance's directories and files on each of its nodes."""
        named = {"data": self.data_directory, "wal": self.wal_directory}
        overrides = {kind: for_version(directory, self.postgresql) for kind, directory in named.items() if directory}
        if self.role_prefix:
            overrides["role_prefix"] = self.role_prefix
        return InstancePaths(self.postgresql, self.name, found=self.found.folders if self.found else overrides)
