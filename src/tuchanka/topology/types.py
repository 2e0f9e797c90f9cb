"""The topology as every other module sees it: frozen, complete, already cross-checked.

A field with a ``Key`` is written in the file, and declared nowhere else; ``load`` derives the others. No I/O.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Network
from typing import Annotated, Literal, TypeAlias

from tuchanka.base.errors import InputError, UnknownName
from tuchanka.base.system_paths import Family
from tuchanka.topology import top_keys
from tuchanka.topology.environment import IN_LAB, ON_SERVERS, Environment
from tuchanka.topology.failover import Fencing, Helpers, Patroni
from tuchanka.topology.found import SERVERS, Drills, FoundCluster
from tuchanka.topology.instance import Instance
from tuchanka.topology.key import Key
from tuchanka.topology.machines import ACCEPT_SYSTEMS, Libvirt, Limits, Ssh
from tuchanka.topology.monitoring import METRICS, NOTIFY, Metrics, Notify
from tuchanka.topology.named import find_named
from tuchanka.topology.network import ANYWHERE, CLIENT_ADDRESS, Network, Site, Witness
from tuchanka.topology.replicas import REPLICAS, Replica
from tuchanka.topology.services import Accounts, Archive, Heartbeat, ServiceMachine
from tuchanka.topology.traits import DEFAULT, StackName, Traits, traits_of

OWN_VERSION = 17
"""The major version of PostgreSQL in a lab's Debian, to which an older instance can always be upgraded."""

STORE, REPOSITORY, DIRECTORY, KDC = "store", "repository", "directory", "kdc"
"""The services that a machine of ``[services]`` can run for the archive and for accounts."""
BUCKET = "archive"
"""The bucket of a store of the lab."""
DAY_S = 86400


@dataclass(frozen=True, slots=True)
class Node:
    """One machine of a cluster; ``bmc`` is the address of the BMC that its provider gives it."""

    name: str
    address: Annotated[
        IPv4Address,
        Key("the node's IPv4 address", "Address", hint="give the new machine another name, and run 'apply --prune'"),
    ]
    site: Annotated[str, Key("the node's site", "GroupName", change="in place")]
    bmc: Annotated[
        IPv4Address | None,
        Key("labs only: the address of a virtual BMC for the node", "Address", default=None),
    ]
    known_as: Annotated[
        str | None, Key("adopted clusters only: the node's name in Pacemaker or Patroni, if it differs", "OwnName")
    ] = None
    number: Annotated[
        int,
        Key(
            "Corosync's node ID; by default the previous node's ID plus one, or an unused ID; "
            "a deployed node keeps its ID",
            default=None,
            least=1,
            most=65535,
            change="members",
        ),
    ] = 0
    client_address: Annotated[IPv4Address | None, CLIENT_ADDRESS] = None


AnyMachine: TypeAlias = Node | Witness | ServiceMachine | Replica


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
            "a table for each of the cluster's 2 to 32 nodes; NODE is a lower-case host name (RFC 1123)",
            names="HostName",
            least=2,
            most=32,
            change="members",
        ),
    ]
    instances: Annotated[
        tuple[Instance, ...],
        Key(
            "a table for each PostgreSQL instance; a name has up to 40 letters, digits and underscores",
            names="InstanceName",
            least=1,
            change="members",
        ),
    ]
    witness: Annotated[
        bool,
        Key(
            "whether the witness is the cluster's quorum device; by default true for an even number of nodes",
            default=None,
            change="members",
        ),
    ]
    fencing: Annotated[Fencing, Key("how a failed node is fenced", default={}, all_keys="members")]
    stack: Annotated[StackName, Key("the cluster manager: `pacemaker` or `patroni`", default=DEFAULT)]
    patroni: Annotated[Patroni, Key("Patroni's settings, if `stack` is `patroni`", default={}, all_keys="in place")]
    start_on_boot: Annotated[
        bool,
        Key(
            'only for Pacemaker with `rejoin = "manual"`: whether the cluster starts when all its nodes have booted, '
            "instead of waiting for `tuchanka up`. Every other cluster starts by itself",
            change="in place",
        ),
    ] = False
    rejoin: Annotated[
        Literal["manual", "automatic"],
        Key(
            "`automatic`: failed nodes rejoin by themselves where that discards no acknowledged commit, and the "
            "cluster starts after a blackout; `manual`: Pacemaker's nodes wait for `tuchanka restore`; by default "
            "`automatic`, except with `helpers.stock`",
            default=None,
            change="in place",
        ),
    ] = "manual"
    found: Annotated[FoundCluster | None, Key("adopted clusters only: the existing quorum or DCS settings")] = None
    reset_factor: float = 1.0
    replicas: Annotated[tuple[Replica, ...], REPLICAS] = ()

    @property
    def heals_itself(self) -> bool:
        """Whether its failed nodes rejoin without a command."""
        return self.rejoin == "automatic"

    @property
    def starts_itself(self) -> bool:
        """Whether it starts without a command when its nodes have booted."""
        return self.start_on_boot or self.heals_itself or self.traits.always_starts_on_boot

    @property
    def node_names(self) -> dict[str, str]:
        """A node's name in Pacemaker or Patroni → its name in the topology, for the nodes with ``known_as``."""
        return {node.known_as: node.name for node in self.nodes if node.known_as}

    @property
    def witness_votes(self) -> int:
        """The votes of the cluster's quorum device: 1, or as ``found`` in an adopted cluster; 0 without a witness."""
        return self.witness * (self.found.witness_votes if self.found else 1)

    @property
    def traits(self) -> Traits:
        """The fixed properties of the cluster's stack, Pacemaker or Patroni."""
        return traits_of(self.stack)

    def node(self, name: str) -> Node:
        """Return the node called ``name``."""
        return find_named("node", name, self.nodes)

    def instance(self, name: str) -> Instance:
        """Return the instance called ``name``."""
        return find_named("instance", name, self.instances)


@dataclass(frozen=True, slots=True)
class Topology:
    """One lab: its machines, clusters, networks and the timing profile with its overrides.

    ``source`` is the file name shown in findings. ``overrides`` maps a timeout to a value. ``profile_was`` has the
    profile's timeouts as they were when an existing lab was made: another version may have others.
    ``derived_settings``: instance → the settings that it got at its creation, by its servers' memory and disks.
    ``measures_disks``: the limit of the replication slots is one of them, since ``machine.data_disk`` is absent.
    """

    name: Annotated[str, top_keys.NAME]
    source: str
    domain: Annotated[str, top_keys.DOMAIN]
    provider: Annotated[str, top_keys.PROVIDER]
    profile: Annotated[str, top_keys.PROFILE]
    overrides: Annotated[
        Mapping[str, float],
        Key(
            "timeouts that override the profile, as integers",
            "WholeNumber",
            called="timing",
            default={},
            change="in place",
        ),
    ]
    locale: Annotated[str, top_keys.LOCALE]
    timezone: Annotated[str, top_keys.TIMEZONE]
    network: Annotated[
        Network,
        Key("the network of nodes and VIPs; servers without this table have an adopted cluster", default=None),
    ]
    sites: Annotated[
        tuple[Site, ...],
        Key(
            "a table for each site (data centre); by default the sites that the machines name",
            names="GroupName",
            default={},
            all_keys="in place",
        ),
    ]
    witness: Annotated[
        Witness | None,
        Key(
            "the machine that provides a tie-breaking vote: corosync-qnetd, or a member of etcd",
            default=None,
            change="members",
        ),
    ]
    clusters: Annotated[
        tuple[Cluster, ...],
        Key(
            "a table for each cluster, at least one; a name has up to 32 letters, digits and hyphens",
            names="GroupName",
            least=1,
            change="members",
        ),
    ]
    limits: Annotated[
        Limits, Key("the resource limits of each machine", called="machine", default={}, all_keys="on servers")
    ]
    ssh: Annotated[Ssh, Key("SSH access to the machines", default={}, all_keys="on servers")]
    helpers: Annotated[
        Helpers, Key("the optional helpers that tuchanka adds to Pacemaker", default={}, all_keys="in place")
    ]
    services: Annotated[
        tuple[ServiceMachine, ...],
        Key(
            "a table for each machine that runs services instead of PostgreSQL; NAME is a host name",
            names="HostName",
            default={},
            change="services",
        ),
    ]
    archive: Annotated[
        Archive | None,
        Key(
            "the archive of WAL and backups; without this table, nothing is archived",
            default=None,
            all_keys="services",
        ),
    ]
    accounts: Annotated[Accounts, Key("central accounts from LDAP and Kerberos", default={}, all_keys="services")]
    libvirt: Annotated[Libvirt, Key("settings for the provider `libvirt`", default={})]
    heartbeat: Annotated[Heartbeat, Key("the test writes that measure outages", default={}, all_keys="in place")]
    profile_was: Mapping[str, int]
    drills: Annotated[
        Drills, Key("which faults `tuchanka test` may inject into servers, and when", default={}, all_keys="in place")
    ] = field(default_factory=Drills)
    managed: Annotated[
        bool,
        Key(
            "servers only: whether tuchanka may change the clusters; by default only with `[network]`",
            default=None,
            change="in place",
        ),
    ] = True
    derived_settings: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    measures_disks: bool = False
    notify: Annotated[Notify | None, NOTIFY] = None
    metrics: Annotated[Metrics | None, METRICS] = None
    accept_systems: Annotated[tuple[str, ...], ACCEPT_SYSTEMS] = ()
    family: Family = "debian"  # of the operating system; the first ``apply`` reads it from the servers

    @property
    def on_servers(self) -> bool:
        """Whether the machines are the user's servers, and not a lab that tuchanka creates and breaks."""
        return self.provider == SERVERS

    @property
    def environment(self) -> Environment:
        """What tuchanka may assume about the machines."""
        return ON_SERVERS if self.on_servers else IN_LAB

    @property
    def adopted(self) -> bool:
        """Whether its clusters were created without tuchanka, and have their own names and files."""
        return self.on_servers and self.network == ANYWHERE

    @property
    def has_archive_on_witness(self) -> bool:
        """Whether the witness is the repository host, which it can be without voting for any cluster."""
        return bool(self.witness and self.archive and self.archive.host == self.witness.name)

    @property
    def subnets(self) -> tuple[IPv4Network, ...]:
        """The common subnet, then those of the sites."""
        return tuple(dict.fromkeys((self.network.subnet, *(site.subnet for site in self.sites if site.subnet))))

    def subnet_of(self, machine: str) -> IPv4Network:
        """Return the subnet of the machine's site."""
        subnets = {site.name: site.subnet for site in self.sites}
        return subnets.get(self.machine(machine).site) or self.network.subnet

    def cluster(self, name: str) -> Cluster:
        """Return the cluster called ``name``."""
        return find_named("cluster", name, self.clusters)

    def cluster_of(self, node: str) -> Cluster:
        """Return the cluster that the node belongs to."""
        for cluster in self.clusters:
            if any(member.name == node for member in cluster.nodes):
                return cluster
        raise UnknownName("node", node, [member.name for c in self.clusters for member in c.nodes])

    def cluster_with_instance(self, instance: str) -> Cluster:
        """Return the cluster that runs the instance, or raise ``UnknownName``."""
        for cluster in self.clusters:
            if any(member.name == instance for member in cluster.instances):
                return cluster
        raise UnknownName("instance", instance, [i.name for c in self.clusters for i in c.instances])

    def choose_instance(self, name: str | None) -> tuple[Cluster, Instance]:
        """Return the named instance, or else the only instance, with its cluster; or raise ``InputError``."""
        names = [instance.name for cluster in self.clusters for instance in cluster.instances]
        if name is None and len(names) != 1:
            raise InputError("there are several instances", hint=f"name one of them: {', '.join(names)}")
        name = names[0] if name is None else name
        cluster = self.cluster_with_instance(name)
        return cluster, cluster.instance(name)

    @property
    def versions(self) -> tuple[int, ...]:
        """Every major version of PostgreSQL that an instance needs, in order."""
        return tuple(sorted({instance.postgresql for cluster in self.clusters for instance in cluster.instances}))

    @property
    def machines(self) -> tuple[AnyMachine, ...]:
        """Every machine, cluster by cluster; then the witness, the services' machines and the replicas."""
        nodes = [node for cluster in self.clusters for node in cluster.nodes]
        return (*nodes, *([self.witness] if self.witness else ()), *self.services, *self.replicas)

    @property
    def replicas(self) -> tuple[Replica, ...]:
        """The replicas of all clusters. No operation on a cluster waits for them."""
        return tuple(replica for cluster in self.clusters for replica in cluster.replicas)

    def is_replica(self, name: str) -> bool:
        """Say whether the machine is a replica: a standby outside the failover set, which has no vote."""
        return any(replica.name == name for replica in self.replicas)

    def find_replica(self, name: str) -> tuple[Cluster, Replica]:
        """Return the cluster that has the replica called ``name``, and that replica."""
        replica = find_named("replica", name, self.replicas)
        return next(cluster for cluster in self.clusters if replica in cluster.replicas), replica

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
        return find_named("machine", name, self.machines)
