"""The record of a single server whose data an instance has taken over; ``inheritance`` applies it. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class NodeReplica:
    """A node's hand-made replica, which Debian knew as the cluster ``name``, and its ``slot`` on the primary."""

    name: str
    slot: str = ""


@dataclass(frozen=True, slots=True)
class Inheritance:
    """The configuration of a single server, which Debian knew as the cluster ``name`` of this major ``version``.

    ``hba`` and ``ident`` are the lines of its files, ``slots`` its physical replication slots, and ``packages`` those
    of its extensions and libraries, in which ``{}`` stands for the major version. ``hba_file`` and ``wal_level`` are
    what the server has with its own files. ``replicas`` has the nodes that needed no copy. The roles of the
    ``prefixed_cluster`` begin with ``ROLE_PREFIX``; if it is empty, no role has that prefix.
    """

    name: str
    version: int
    settings: Mapping[str, str] = field(default_factory=dict)
    hba: tuple[str, ...] = ()
    ident: tuple[str, ...] = ()
    slots: tuple[str, ...] = ()
    packages: tuple[str, ...] = ()
    hba_file: str = ""
    wal_level: str = ""
    replicas: Mapping[str, NodeReplica] = field(default_factory=dict)
    prefixed_cluster: str = ""
