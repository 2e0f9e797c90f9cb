"""What only servers have: names and paths of a cluster that tuchanka did not create, and drills. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, Literal

from tuchanka.topology.key import Key

SERVERS = "servers"
"""The provider of machines that exist."""


@dataclass(frozen=True, slots=True)
class FoundInstance:
    """Where an instance is on servers, and what its stack calls it; what is left out is as in a lab."""

    data: Annotated[str | None, Key("the data directory", "ServerPath")] = None
    config: Annotated[str | None, Key("the directory of `postgresql.conf`", "ServerPath")] = None
    programs: Annotated[str | None, Key("the directory of PostgreSQL's programs", "ServerPath")] = None
    sockets: Annotated[str | None, Key("the directory of PostgreSQL's Unix socket", "ServerPath")] = None
    resource: Annotated[str | None, Key("the name of the Pacemaker resource, or Patroni's scope", "OwnName")] = None
    clone: Annotated[str | None, Key("the name of Pacemaker's promotable clone", "OwnName")] = None
    patroni_config: Annotated[str | None, Key("the path of Patroni's configuration file", "ServerPath")] = None
    units: Annotated[
        tuple[str, ...], Key("the systemd units of Patroni and of vip-manager, in this order", "OwnName")
    ] = ()
    api: Annotated[str | None, Key("the URL of Patroni's REST API; `{}` stands for a node's address", "Url")] = None
    user: Annotated[str, Key("the system account that runs PostgreSQL", "OwnName")] = "postgres"
    log: Annotated[str | None, Key("Patroni's log file, if Patroni doesn't log to the journal", "ServerPath")] = None
    agent: Annotated[Literal["pgsqlms", "pgsql"], Key("Pacemaker's resource agent")] = "pgsqlms"
    replication: Annotated[
        Literal["fixed", "switched", "unknown"],
        Key(
            "`fixed`: as `synchronous` says; `switched`: the agent `pgsql` makes it asynchronous while no standby "
            "streams; `unknown`: `adopt` has not seen PostgreSQL's settings"
        ),
    ] = "fixed"
    restarts_in_place: Annotated[
        bool, Key("whether a failed primary is restarted on its node; if not, `timing` omits faults of processes")
    ] = True
    followers: Annotated[
        tuple[str, ...], Key("further Pacemaker resources that must run on the primary's node for clients", "OwnName")
    ] = ()
    routed_vips: Annotated[bool, Key("whether the VIPs may be outside the nodes' networks, as in a cloud")] = False
    never_promoted: Annotated[
        tuple[str, ...], Key("the nodes that Patroni's tags exclude from a failover", "HostName")
    ] = ()

    @property
    def folders(self) -> dict[str, str]:
        """Those that are named, as ``InstancePaths`` takes them."""
        keys = ("data", "config", "programs", "sockets", "user")
        return {key: path for key in keys if (path := getattr(self, key))}


@dataclass(frozen=True, slots=True)
class FoundCluster:
    """Who decides in a cluster on servers."""

    tie_breaker: Annotated[
        str | None, Key("with Corosync's `auto_tie_breaker`, the node whose partition keeps the quorum", "HostName")
    ] = None
    witness_votes: Annotated[int, Key("the number of votes of the quorum device", least=1, most=32)] = 1
    dcs: Annotated[str | None, Key("the type of Patroni's DCS, such as `etcd3` or `consul`", "OwnName")] = None
    etcd: Annotated[
        tuple[str, ...],
        Key("the URLs of etcd's members, if `etcdctl` on the nodes can connect without further options", "Url"),
    ] = ()
    fencing_wait_s: Annotated[
        int, Key("the seconds that each fencing waits for sbd's `msgwait` or for `fence_kdump`", least=0)
    ] = 0
    no_failover: Annotated[
        Mapping[str, str], Key("for each node whose loss ends the service, the reason", names="HostName", default={})
    ] = field(default_factory=dict)
    unknown: Annotated[
        tuple[str, ...],
        Key("whatever affects a failover and is not understood; `timing` predicts nothing until the list is empty"),
    ] = ()
    files: Annotated[
        tuple[str, ...],
        Key("the files that `adopt --files` has read; the servers are then never contacted", "FilePath"),
    ] = ()


@dataclass(frozen=True, slots=True)
class Drills:
    """What ``test`` may do to servers, and when."""

    allow: Annotated[tuple[str, ...], Key("the faults that `tuchanka test` may inject into servers", "FaultName")] = (
        "switchover",
    )
    window: Annotated[
        str | None,
        Key(
            "the time of day at which a trial may start, in the topology's time zone, such as `02:00-04:00`", "Window"
        ),
    ] = None
