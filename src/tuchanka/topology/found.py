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
    config: Annotated[str | None, Key("the directory of `postgresql.conf`", "ServerPath")] = None
    programs: Annotated[str | None, Key("the directory of PostgreSQL's programs", "ServerPath")] = None
    sockets: Annotated[str | None, Key("the directory of PostgreSQL's Unix socket", "ServerPath")] = None
    resource: Annotated[str | None, Key("the name of the Pacemaker resource, or Patroni's scope", "OwnName")] = None
    clone: Annotated[str | None, Key("the name of Pacemaker's promotable clone", "OwnName")] = None
    patroni_config: Annotated[str | None, Key("the path of Patroni's configuration file", "ServerPath")] = None
    units: Annotated[
        tuple[str, ...], Key("the systemd units of Patroni and of vip-manager, in this order", "OwnName", default=[])
    ] = ()
    api: Annotated[str | None, Key("the URL of Patroni's REST API; `{}` stands for a node's address", "Url")] = None

    @property
    def folders(self) -> dict[str, str]:
        """Those that are named, as ``InstancePaths`` takes them."""
        return {key: path for key in ("data", "config", "programs", "sockets") if (path := getattr(self, key))}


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
        Key(
            "the URLs of etcd's members, if `etcdctl` on the nodes can connect without further options",
            "Url",
            default=[],
        ),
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
