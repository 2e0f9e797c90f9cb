"""The tables of the topology for the network, and for the ways in which clients reach an instance."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Network
from typing import Annotated, Literal

from tuchanka.topology.key import Key

PROXY = "proxy"
"""The service of a machine of ``[services]`` that runs HAProxy and PgBouncer."""
TLS_FILE_KEYS = ("certificate_file", "key_file", "ca_file")
ROLE_CHECK_OFFSET = 2576
"""Role checks, and Patroni's REST API, have the port of the instance and so much more: 8008 for 5432."""
CLIENT_ADDRESS = Key("a second IPv4 address, in `network.client_subnet`", "Address", change="network")


@dataclass(frozen=True, slots=True)
class Site:
    """A data centre."""

    name: str
    description: Annotated[
        str, Key("a description of the site: letters, digits, spaces and `.,:;()/+-`", "Description", default="")
    ]
    subnet: Annotated[
        IPv4Network | None,
        Key(
            "the site's own IPv4 subnet, behind a router; by default `network.subnet`", "Subnet", change="on servers"
        ),
    ] = None


@dataclass(frozen=True, slots=True)
class Network:
    """The network of the sites that have no subnet of their own; ``host`` is a lab's own address in it."""

    subnet: Annotated[
        IPv4Network,
        Key(
            "the IPv4 subnet of the sites without their own, with a prefix length of 8 to 29, such as "
            "`192.168.89.0/24`; up to 31 beside a `client_subnet`",
            "LinkSubnet",
            change="on servers",
        ),
    ]
    host: Annotated[
        IPv4Address,
        Key(
            "labs only: the address from which clients connect, in the lab's network namespace",
            "Address",
            default=None,
        ),
    ]
    round_trip_ms: Annotated[
        int, Key("labs only: the round-trip time between two sites, in milliseconds", least=0, most=1000)
    ] = 0
    bandwidth_mbit: Annotated[
        int,
        Key(
            "labs only: the rate at which a machine receives from other sites, in Mbit/s; 0 is unlimited",
            least=0,
            most=10_000,
        ),
    ] = 0
    client_subnet: Annotated[
        IPv4Network | None,
        Key(
            "a second IPv4 subnet, for clients and VIPs; `subnet` is then for replication", "Subnet", change="network"
        ),
    ] = None
    replicate_on_client_subnet: Annotated[
        bool, Key("whether replication and backups use `client_subnet` while `subnet` fails", change="in place")
    ] = True

    @property
    def has_distance(self) -> bool:
        """Whether a lab delays or limits the links between its sites."""
        return bool(self.round_trip_ms or self.bandwidth_mbit)

    def find_gateway(self, subnet: IPv4Network) -> IPv4Address:
        """Return the address of a lab's router in a subnet."""
        return self.host if subnet == self.subnet else subnet[1]


ANYWHERE = Network(IPv4Network("0.0.0.0/0"), IPv4Address(0))
"""The network of an adopted cluster, whose topology names none."""


@dataclass(frozen=True, slots=True)
class Proxy:
    """HAProxy on each of the ``machines``; with ``pooling``, PgBouncer is in front of it."""

    machines: Annotated[
        tuple[str, ...],
        Key(
            "the proxies, one in each site: nodes of the cluster, its witness, or machines of `[services]` that run "
            '`"proxy"`',
            "HostName",
            least=1,
        ),
    ]
    vip: Annotated[
        IPv4Address | None,
        Key(
            "Pacemaker only: the proxies' one address, which stays on a node for as long as that node's proxy works",
            "Address",
        ),
    ] = None
    pooling: Annotated[
        Literal["none", "transaction"],
        Key("`none`: HAProxy alone; `transaction`: PgBouncer as well, which pauses clients during a switchover"),
    ] = "none"
    pool_size: Annotated[
        int, Key("PgBouncer's server connections for each database and user, on each machine", least=1, most=10000)
    ] = 20
    pause_s: Annotated[
        int,
        Key(
            "how long a switchover waits for running transactions, before it resumes the clients and is refused",
            "Duration",
            called="pause_timeout",
        ),
    ] = 5
    port: Annotated[
        int | None,
        Key("the port for applications; by default the instance's port, plus 100 if a proxy is on a node", "Port"),
    ] = None
    unpooled_port: Annotated[
        int | None, Key("the port that bypasses PgBouncer; by default the instance's port plus 200", "Port")
    ] = None
    read_port: Annotated[
        int | None, Key("a port that spreads connections over the standbys and replicas; by default none", "Port")
    ] = None
    read_lag_s: Annotated[
        int,
        Key(
            "the lag beyond which a copy gets no new connections of `read_port`; at least 2 s",
            "Duration",
            called="max_read_lag",
        ),
    ] = 10
    connections: Annotated[
        int | None,
        Key("the pooled server connections of all proxies together; by default 80% of `max_connections`", least=1),
    ] = None
    settings: Annotated[
        Mapping[str, str],
        Key("additional parameters of PgBouncer", "ParameterValue", names="ParameterName", default={}),
    ] = field(default_factory=dict)
    accept_networks: Annotated[
        tuple[str, ...],
        Key(
            "the networks whose clients may get logins through a proxy that `pg_hba.conf` allows only to other "
            "clients",
            "ClientNetwork",
        ),
    ] = ()
    certificate_file: Annotated[
        str | None,
        Key("a local PEM file with the certificate that PgBouncer presents, and its chain", "FileOrVariable"),
    ] = None
    key_file: Annotated[str | None, Key("a local PEM file with the key of that certificate", "FileOrVariable")] = None
    ca_file: Annotated[
        str | None, Key("a local PEM file with the CAs by which PgBouncer verifies the servers", "FileOrVariable")
    ] = None
    has_explicit_pool_size: bool = False
    other_vips: tuple[IPv4Address, ...] = ()
    """The VIP's other addresses, for the files of the time in which ``apply`` changes ``vip``."""

    @property
    def vip_addresses(self) -> tuple[IPv4Address, ...]:
        """Each address that the VIP may have."""
        return (self.vip, *self.other_vips) if self.vip else ()

    @property
    def tls_files(self) -> dict[str, str]:
        """Key → local path, for those of ``TLS_FILE_KEYS`` that are set."""
        return {key: path for key in TLS_FILE_KEYS if (path := getattr(self, key))}

    @property
    def is_pooled(self) -> bool:
        """Whether clients connect to PgBouncer."""
        return self.pooling != "none"


@dataclass(frozen=True, slots=True)
class Witness:
    """The machine that runs corosync-qnetd, the quorum device of every cluster with ``witness = true``."""

    name: Annotated[str, Key("the witness's host name", "HostName", change="machine")]
    address: Annotated[IPv4Address, Key("the witness's IPv4 address", "Address", change="machine")]
    site: Annotated[str, Key("the witness's site, preferably a site without nodes", "GroupName", change="in place")]
    private_address: Annotated[
        IPv4Address | None,
        Key(
            "servers only: the address of the witness's interface, if NAT translates `address` to it",
            "Address",
            change="machine",
        ),
    ] = None
    client_address: Annotated[IPv4Address | None, CLIENT_ADDRESS] = None
    trust_subnet: Annotated[
        bool,
        Key(
            "whether `subnet` in the lists of client networks includes a subnet that has only the witness",
            change="never",
            hint="keep the applied value; if your file lacks the key, add `trust_subnet = true` to `[witness]`",
        ),
    ] = False
