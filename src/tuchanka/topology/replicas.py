"""A replica: a machine with copies of a cluster's instances that is neither a candidate nor a voter."""

from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address
from typing import Annotated

from tuchanka.topology.key import Key

REPLICAS = Key(
    "a table for each replica outside the failover set; NAME is a host name",
    names="HostName",
    default={},
    most=8,
    all_keys="replicas",
)


@dataclass(frozen=True, slots=True)
class Replica:
    """It has a copy of every instance of its cluster."""

    name: str
    address: Annotated[IPv4Address, Key("the replica's IPv4 address, in any subnet", "Address")]
    site: Annotated[str, Key("the replica's site", "GroupName")]
    settings: Annotated[
        Mapping[str, str],
        Key("PostgreSQL parameters that differ from the nodes'", "ParameterValue", names="Parameter", default={}),
    ]
    promotable: Annotated[
        bool,
        Key(
            "whether `tuchanka detach` may move the service there; after a blackout, the cluster then starts by "
            "itself only while this replica answers"
        ),
    ] = False
    delay_s: Annotated[
        int | None,
        Key("how long the replica waits before it replays a commit from the archive", "Duration", called="delay"),
    ] = None
