"""The topology as every other module sees it: frozen, complete, already cross-checked.

A field with a ``Key`` is written in the file, and declared nowhere else; ``load`` derives the others. No I/O.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Network
from typing import Annotated, Literal, Protocol, TypeAlias, TypeVar

from tuchanka.errors import UnknownName
from tuchanka.instance_paths import InstancePaths, for_version
from tuchanka.topology.failover import Fencing, Helpers, Patroni
from tuchanka.topology.found import SERVERS, Drills, FoundCluster, FoundInstance
from tuchanka.topology.key import Key
from tuchanka.topology.machines import Libvirt, Limits, Ssh
from tuchanka.topology.services import Accounts, Archive
from tuchanka.topology.traits import DEFAULT, StackName, Traits, traits_of

OWN_VERSION = 17
"""The major version of PostgreSQL that the machines' Debian has. Every machine has it: an older instance can be
upgraded to it."""


STORE, REPOSITORY, DIRECTORY, KDC = "store", "repository", "directory", "kdc"
"""The services that a machine of ``[services]`` can run for the archive and for accounts."""
BUCKET = "archive"
"""The bucket of a store of the lab."""
DAY_S = 86400


class _HasName(Protocol):
    @property
    def name(self) -> str: ...


N = TypeVar("N", bound=_HasName)


@dataclass(frozen=True, slots=True)
class Site:
    """A data centre."""

    name: str
    description: Annotated[
        str, Key("words for people: letters, digits, spaces and `.,:;()/+-`", "Description", default="")
    ]


@dataclass(frozen=True, slots=True)
class Node:
    """One machine of a cluster; ``bmc`` is the address of the BMC that its provider gives it."""

    name: str
    address: Annotated[
        IPv4Address, Key("its address", "Address", instead="add a node with the new address, then remove this node")
    ]
    site: Annotated[str, Key("its site", "GroupName", change="in place")]
    bmc: Annotated[
        IPv4Address | None,
        Key("the address of a virtual BMC that the lab gives the machine", "Address", default=None),
    ]
    known_as: Annotated[str | None, Key("adopted: its name in the cluster, if that differs", "OwnName")] = None
    number: Annotated[
        int,
        Key(
            "Corosync's node id; absent: one more than the node before it",
            default=None,
            least=1,
            most=65535,
            change="members",
        ),
    ] = 0


@dataclass(frozen=True, slots=True)
class Witness:
    """The machine that runs corosync-qnetd, the quorum device of every cluster with ``witness = true``."""

    name: Annotated[str, Key("its host name", "HostName")]
    address: Annotated[IPv4Address, Key("its address", "Address")]
    site: Annotated[str, Key("its site; a site of its own is best", "GroupName", change="in place")]


@dataclass(frozen=True, slots=True)
class ServiceMachine:
    """A machine beside the clusters that runs optional services (``services``), by their names."""

    name: str
    address: Annotated[IPv4Address, Key("its address", "Address")]
    site: Annotated[str, Key("its site", "GroupName")]
    runs: Annotated[tuple[str, ...], Key("the services that run on it", "ServiceName", default=[])]


AnyMachine: TypeAlias = Node | Witness | ServiceMachine


@dataclass(frozen=True, slots=True)
class Vip:
    """A floating IP address kept by Pacemaker; ``name`` is also its host name."""

    name: Annotated[str, Key("its host name; may be the instance's name", "HostName")]
    address: Annotated[IPv4Address, Key("its address", "Address")]
    resource: Annotated[str | None, Key("adopted: Pacemaker's resource", "OwnName")] = None


NO_VIP = Vip("", IPv4Address(0))
"""That of a primary on servers which clients find in another way, as through HAProxy."""


@dataclass(frozen=True, slots=True)
class Synchronous:
    """Synchronous replication: how many standbys must confirm a commit, and which are asked first.

    ``method`` is PostgreSQL's ``FIRST`` or ``ANY``. With ``other_site_first`` the list is rendered per node,
    the nodes of the other sites before those of its own, so that it is right whichever node is primary.
    """

    method: Annotated[
        Literal["FIRST", "ANY"],
        Key("PostgreSQL's `FIRST` (the first of the list that are connected) or `ANY`", default="FIRST"),
    ]
    count: Annotated[
        int, Key("how many standbys must have a commit before it is acknowledged", default=1, least=1, most=100)
    ]
    other_site_first: Annotated[
        bool, Key("write the list for each node with the standbys of the other sites first")
    ] = False


@dataclass(frozen=True, slots=True)
class Job:
    """A statement that pg_cron runs at the primary; ``schedule`` in the words of crontab(5), or ``N seconds``."""

    name: Annotated[str, Key("its name: letters, digits, spaces and `_.-`", "JobName")]
    schedule: Annotated[str, Key("five fields as in crontab(5), `@hourly` and the like, or `30 seconds`", "Schedule")]
    database: Annotated[str, Key("the database that it runs in; made where it is missing", "DatabaseName")]
    command: Annotated[str, Key("the SQL statement, in one line", "Statement")]


@dataclass(frozen=True, slots=True)
class Instance:
    """A PostgreSQL database cluster (data directory, port), kept by PAF on ``nodes``; ``home`` is preferred.

    ``postgresql`` is its major version: the instances of a cluster may have different ones, as during an upgrade.
    ``failback``: whether the primary goes back to ``home`` by itself, or waits for a switchover. ``settings`` are the
    last lines of postgresql.conf; ``accept`` names those that are meant although they give up a guarantee.
    ``archive``: whether it is archived, where the topology has an archive. ``extensions`` are preloaded, ``jobs`` are
    those of pg_cron.
    """

    name: str
    port: Annotated[int, Key("TCP port; not 2224, 3121 and 5403, which the cluster itself uses", "Port")]
    home: Annotated[str, Key("the node where the primary belongs", "HostName", change="in place")]
    nodes: Annotated[
        tuple[str, ...],
        Key(
            "the nodes of the cluster that keep the instance; absent: all",
            "HostName",
            default=None,
            least=1,
            change="members",
        ),
    ]
    postgresql: Annotated[
        int,
        Key(
            "the major version of its PostgreSQL; absent: the cluster's",
            "Version",
            default=None,
            instead="run 'tuchanka upgrade' to change the version",
        ),
    ]
    primary_vip: Annotated[Vip, Key("the VIP that follows the primary; adopted ones may have none", default=None)]
    standby_vips: Annotated[
        tuple[Vip, ...],
        Key("a list of VIPs for reading, at most one per standby", default=[], all_keys="standby VIPs"),
    ]
    synchronous: Annotated[
        Synchronous | None,
        Key("synchronous replication; without this table it is asynchronous", default=None, all_keys="in place"),
    ]
    failback: Annotated[
        Literal["wait", "automatic"],
        Key("how the primary gets back home: by `tuchanka switchover`, or by itself", default="wait"),
    ]
    settings: Annotated[
        Mapping[str, str],
        Key(
            "further PostgreSQL parameters: strings, numbers or booleans, without quotes, backslash, backquote "
            "and `$`",
            "ParameterValue",
            names="Parameter",
            default={},
            change="in place",
        ),
    ]
    accept: Annotated[
        tuple[str, ...],
        Key(
            "names of `settings` that weaken what is promised, and are meant to",
            "ParameterName",
            default=[],
            change="in place",
        ),
    ]
    archive: Annotated[bool, Key("archived, where the topology has an archive", default=True)]
    extensions: Annotated[
        tuple[str, ...],
        Key("preloaded on all nodes and created in every database", "Extension", default=[], change="services"),
    ]
    jobs: Annotated[
        tuple[Job, ...],
        Key(
            "what `pg_cron` runs at the primary, each a table with the four keys below",
            default=[],
            all_keys="services",
        ),
    ]
    hba: Annotated[
        tuple[str, ...],
        Key(
            "lines of `pg_hba.conf` for clients, before the one that lets the subnet in",
            "HbaRule",
            default=[],
            change="in place",
        ),
    ] = ()
    ssl: Annotated[
        Literal["on", "required"],
        Key(
            "`on`: clients may use TLS; `required`: connections over TCP without encryption are refused",
            change="in place",
        ),
    ] = "on"
    listen_addresses: Annotated[
        tuple[str, ...],
        Key(
            "the addresses that PostgreSQL listens on, besides those that the cluster needs",
            "ListenAddress",
            change="in place",
        ),
    ] = ("*",)
    client_networks: Annotated[
        tuple[str, ...],
        Key(
            "the networks whose clients may log in by password; `subnet` is that of the nodes",
            "ClientNetwork",
            change="in place",
        ),
    ] = ("subnet",)
    max_lag_bytes: Annotated[
        int | None,
        Key(
            "a standby that lacks more WAL is not promoted, like `16MiB`; absent: no limit",
            "Lag",
            called="max_lag",
            change="in place",
        ),
    ] = None
    data_directory: Annotated[
        str | Mapping[str, str] | None,
        Key(
            "the data directory on each node, in which `{version}` is the major version, or a table with a path for "
            "each version; absent: `/var/lib/postgresql/VERSION/INSTANCE`",
            "Directory",
            change="directory",
        ),
    ] = None
    wal_directory: Annotated[
        str | Mapping[str, str] | None,
        Key(
            "the WAL directory, in the same form; absent: `pg_wal` in the data directory",
            "Directory",
            change="directory",
        ),
    ] = None
    found: Annotated[FoundInstance | None, Key("adopted: its own names and paths")] = None

    @property
    def resource(self) -> str:
        """What its stack calls it."""
        return (self.found and self.found.resource) or self.name

    @property
    def vips(self) -> tuple[Vip, ...]:
        """The primary VIP, then the standby VIPs."""
        return self.standby_vips if self.primary_vip == NO_VIP else (self.primary_vip, *self.standby_vips)

    @property
    def paths(self) -> InstancePaths:
        """Where it is on each of its nodes."""
        named = {"data": self.data_directory, "wal": self.wal_directory}
        own = {kind: for_version(directory, self.postgresql) for kind, directory in named.items() if directory}
        return InstancePaths(self.postgresql, self.name, found=self.found.folders if self.found else own)


@dataclass(frozen=True, slots=True)
class Cluster:
    """Machines whose instances one stack keeps available; ``fencing`` is for Pacemaker, ``patroni`` for Patroni.

    ``start_on_boot``: the cluster starts when its nodes have booted. ``reset_factor``: its timeouts allow for
    watchdogs that reset a node after this multiple of their timeout.
    """

    name: str
    nodes: Annotated[
        tuple[Node, ...],
        Key(
            "a table for each of its 2 to 32 machines; NODE is a host name (RFC 1123, lower case)",
            names="HostName",
            least=2,
            most=32,
            change="members",
        ),
    ]
    instances: Annotated[
        tuple[Instance, ...],
        Key(
            "a table for each instance; letters, digits and underscores, up to 40",
            names="InstanceName",
            least=1,
            change="members",
        ),
    ]
    witness: Annotated[
        bool,
        Key(
            "use the witness as the quorum device; needed with an even number of nodes",
            default=False,
            change="members",
        ),
    ]
    fencing: Annotated[Fencing, Key("how a lost node is fenced", default={}, all_keys="members")]
    stack: Annotated[StackName, Key("what keeps its instances available: `pacemaker` or `patroni`", default=DEFAULT)]
    patroni: Annotated[
        Patroni, Key("what Patroni is told, where it is the cluster's stack", default={}, all_keys="in place")
    ]
    start_on_boot: Annotated[
        bool,
        Key(
            "whether it starts by itself when all of its nodes have booted; the copy with all commits serves "
            "then. Without it that waits for `tuchanka up`"
        ),
    ] = False
    found: Annotated[FoundCluster | None, Key("adopted: who decides in it")] = None
    reset_factor: float = 1.0

    @property
    def node_names(self) -> dict[str, str]:
        """What the stack calls a node → its name, where they differ."""
        return {node.known_as: node.name for node in self.nodes if node.known_as}

    @property
    def witness_votes(self) -> int:
        """The votes of its quorum device."""
        return self.witness * (self.found.witness_votes if self.found else 1)

    @property
    def traits(self) -> Traits:
        """What sets its stack apart."""
        return traits_of(self.stack)

    def node(self, name: str) -> Node:
        """Return the node called ``name``."""
        return _named("node", name, self.nodes)

    def instance(self, name: str) -> Instance:
        """Return the instance called ``name``."""
        return _named("instance", name, self.instances)


@dataclass(frozen=True, slots=True)
class Network:
    """The lab's network; ``host`` is the address of the lab's own network namespace."""

    subnet: Annotated[
        IPv4Network, Key("the lab's IPv4 network with its prefix length (8 to 29), like `192.168.89.0/24`", "Subnet")
    ]
    host: Annotated[
        IPv4Address,
        Key("where a lab's clients are: its own network namespace; servers need none", "Address", default=None),
    ]


ANYWHERE = Network(IPv4Network("0.0.0.0/0"), IPv4Address(0))
"""The network of an adopted cluster, whose topology names none."""


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """What measures; ``rate`` is in writes a second."""

    rate: Annotated[
        float,
        Key(
            "writes a second that trials measure with, to each instance; reads and looks at the nodes' roles come "
            "as often, and a planned operation is measured with twice as many. Emulated machines bear 2",
            default=10.0,
            least=2,
            most=50,
        ),
    ]


@dataclass(frozen=True, slots=True)
class Topology:
    """One lab: its machines, clusters, networks and the timing profile with its overrides.

    ``source`` is the file name shown in findings. ``overrides`` maps a timeout to a value. ``profile_was`` has the
    profile's timeouts as they were when an existing lab was made: another version may have others.
    ``derived_settings``: instance → the settings that followed from its servers' memory and disks at its creation.
    ``measures_disks``: the limit of the replication slots is one of them, since ``machine.data_disk`` is absent.
    """

    name: Annotated[
        str,
        Key(
            "the lab's name, used for its folder and its network namespace: letters, digits and hyphens, a "
            "lower-case letter first, up to 32",
            "TopologyName",
        ),
    ]
    source: str
    domain: Annotated[str, Key("the domain of every machine and VIP", "Domain", default="tuchanka")]
    provider: Annotated[
        str,
        Key(
            "what makes the machines: `nspawn` (containers), `libvirt` (virtual machines) or `virtualbox` (the "
            "same in VirtualBox, experimental); `servers` for those that exist",
            "ProviderName",
            default="nspawn",
        ),
    ]
    profile: Annotated[
        str, Key("the timing profile: `fast`, `steady` or `cautious`", default="steady", most=40, change="in place")
    ]
    overrides: Annotated[
        Mapping[str, float],
        Key(
            "timeouts that differ from the profile's, as whole numbers",
            "WholeNumber",
            called="timing",
            default={},
            change="in place",
        ),
    ]
    locale: Annotated[str, Key("the locale of the databases, like `en_US.UTF-8`", "Locale", default="C.UTF-8")]
    timezone: Annotated[
        str, Key("the time zone of machines and databases, like `Europe/Berlin`", "TimeZone", default="Etc/UTC")
    ]
    network: Annotated[Network, Key("the network of nodes and VIPs; an adopted cluster has none", default=None)]
    sites: Annotated[
        tuple[Site, ...], Key("a table for each site, at least one", names="GroupName", least=1, all_keys="in place")
    ]
    witness: Annotated[Witness | None, Key("the machine that runs corosync-qnetd", default=None, change="members")]
    clusters: Annotated[
        tuple[Cluster, ...],
        Key(
            "a table for each cluster, at least one; letters, digits and hyphens, up to 32",
            names="GroupName",
            least=1,
            change="members",
        ),
    ]
    limits: Annotated[Limits, Key("what one machine may use", called="machine", default={})]
    ssh: Annotated[Ssh, Key("access for people", default={})]
    helpers: Annotated[Helpers, Key("what is added to the stock stack", default={}, all_keys="in place")]
    services: Annotated[
        tuple[ServiceMachine, ...],
        Key(
            "machines beside the clusters, a table each; NAME is a host name",
            names="HostName",
            default={},
            change="services",
        ),
    ]
    archive: Annotated[
        Archive | None,
        Key("the archive of WAL and backups; without this table there is none", default=None, change="services"),
    ]
    accounts: Annotated[
        Accounts, Key("who may log in, where a machine runs `directory`", default={}, all_keys="services")
    ]
    libvirt: Annotated[Libvirt, Key("what only virtual machines have", default={})]
    heartbeat: Annotated[Heartbeat, Key("what measures", default={}, all_keys="in place")]
    profile_was: Mapping[str, int]
    drills: Annotated[Drills, Key("what `test` may do to servers", default={}, all_keys="in place")] = field(
        default_factory=Drills
    )
    derived_settings: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    measures_disks: bool = False

    @property
    def on_servers(self) -> bool:
        """Whether its machines exist, and aren't ours to make or break."""
        return self.provider == SERVERS

    @property
    def adopted(self) -> bool:
        """Whether its clusters were created without tuchanka, which then only monitors them."""
        return self.on_servers and self.network == ANYWHERE

    def cluster(self, name: str) -> Cluster:
        """Return the cluster called ``name``."""
        return _named("cluster", name, self.clusters)

    def cluster_of(self, node: str) -> Cluster:
        """Return the cluster that the node belongs to."""
        for cluster in self.clusters:
            if any(member.name == node for member in cluster.nodes):
                return cluster
        raise UnknownName("node", node, [member.name for c in self.clusters for member in c.nodes])

    def cluster_with_instance(self, instance: str) -> Cluster:
        """Return the cluster that keeps the instance."""
        for cluster in self.clusters:
            if any(member.name == instance for member in cluster.instances):
                return cluster
        raise UnknownName("instance", instance, [i.name for c in self.clusters for i in c.instances])

    @property
    def versions(self) -> tuple[int, ...]:
        """Every major version of PostgreSQL that an instance needs, in order."""
        return tuple(sorted({instance.postgresql for cluster in self.clusters for instance in cluster.instances}))

    @property
    def machines(self) -> tuple[AnyMachine, ...]:
        """Every machine, cluster by cluster; those that keep no instance last: the witness, then the services'."""
        nodes = [node for cluster in self.clusters for node in cluster.nodes]
        return (*nodes, *([self.witness] if self.witness else ()), *self.services)

    @property
    def bmcs(self) -> dict[str, IPv4Address]:
        """Node → the address of its virtual BMC, of those that have one."""
        return {node.name: node.bmc for cluster in self.clusters for node in cluster.nodes if node.bmc is not None}

    def has_machine(self, name: str) -> bool:
        """Say whether it has a machine of this name."""
        return any(machine.name == name for machine in self.machines)

    def is_node(self, name: str) -> bool:
        """Say whether the machine belongs to a cluster."""
        return any(node.name == name for cluster in self.clusters for node in cluster.nodes)

    def machine(self, name: str) -> AnyMachine:
        """Return the machine called ``name``."""
        return _named("machine", name, self.machines)


def _named(kind: str, name: str, choice: tuple[N, ...]) -> N:
    for one in choice:
        if one.name == name:
            return one
    raise UnknownName(kind, name, [one.name for one in choice])
