"""What only servers have: names and paths of a cluster that tuchanka did not create, and drills. No I/O."""

from dataclasses import dataclass
from typing import Annotated

from tuchanka.topology.key import Key

SERVERS = "servers"
"""The provider of machines that exist."""


@dataclass(frozen=True, slots=True)
class FoundInstance:
    """Where an instance is on servers, and what its stack calls it; what is left out is as in a lab."""

    data: Annotated[str | None, Key("the data directory", "ServerPath")] = None
    config: Annotated[str | None, Key("the folder of `postgresql.conf`", "ServerPath")] = None
    programs: Annotated[str | None, Key("the folder of PostgreSQL's programs", "ServerPath")] = None
    sockets: Annotated[str | None, Key("the folder of its socket", "ServerPath")] = None
    resource: Annotated[str | None, Key("Pacemaker's resource, or Patroni's scope", "OwnName")] = None
    clone: Annotated[str | None, Key("Pacemaker's promotable clone", "OwnName")] = None
    patroni_config: Annotated[str | None, Key("Patroni's configuration", "ServerPath")] = None
    units: Annotated[
        tuple[str, ...], Key("systemd's units of Patroni, then of vip-manager", "OwnName", default=[])
    ] = ()
    api: Annotated[str | None, Key("Patroni's REST API; `{}` is a node's address", "Url")] = None

    @property
    def folders(self) -> dict[str, str]:
        """Those that are named, as ``InstancePaths`` takes them."""
        return {key: path for key in ("data", "config", "programs", "sockets") if (path := getattr(self, key))}


@dataclass(frozen=True, slots=True)
class FoundCluster:
    """Who decides in a cluster on servers."""

    tie_breaker: Annotated[
        str | None, Key("with corosync's `auto_tie_breaker`, the node whose half keeps the quorum", "HostName")
    ] = None
    witness_votes: Annotated[int, Key("the votes of the quorum device", least=1, most=32)] = 1
    dcs: Annotated[str | None, Key("Patroni's DCS: `etcd3`, `consul` …", "OwnName")] = None
    etcd: Annotated[
        tuple[str, ...], Key("the members of etcd, where the nodes' `etcdctl` is let in as it is", "Url", default=[])
    ] = ()


@dataclass(frozen=True, slots=True)
class Drills:
    """What ``test`` may do to servers, and when."""

    allow: Annotated[tuple[str, ...], Key("the faults that may be tried on servers", "FaultName")] = ("switchover",)
    window: Annotated[
        str | None, Key("when a trial may begin, in the topology's time zone, like `02:00-04:00`", "Window")
    ] = None
