"""A deployment on existing servers, reached by SSH. Functions that require a ``Lab`` don't accept it."""

from collections.abc import Iterable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Self

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.deployment.folder import TOPOLOGY, USERS_ROOT, StateFolder
from tuchanka.cluster.deployment.hold import GuardedServer, Hold
from tuchanka.cluster.deployment.model import Deployment, Way, needed_by
from tuchanka.cluster.deployment.secrets import Secrets
from tuchanka.cluster.deployment.shared_state import find_last_copy, server_of
from tuchanka.cluster.state_store.record import COPIES
from tuchanka.machines.base import Node
from tuchanka.topology.found import SERVERS
from tuchanka.topology.types import Cluster, Topology


def folder_of(topology: Topology) -> StateFolder:
    """Return this user's latest local copy of the deployment's state; the copy need not exist."""
    return find_last_copy(USERS_ROOT / COPIES, topology)


@dataclass(frozen=True, slots=True)
class Servers(Deployment):
    """The servers of a topology. ``hold`` is the lock of a command that changes them.

    Read-only commands have only ``copy``, the local copy of the deployment's state.
    """

    topology: Topology
    hold: Hold | None = None
    copy: StateFolder | None = None
    gateway: str = ""
    """The node that forwards the heartbeat's connections; by default the cluster's last node."""

    @property
    def folder(self) -> StateFolder:
        """The local copy of the deployment's state."""
        return self.hold.folder if self.hold else self.copy or folder_of(self.topology)

    @property
    def is_deployed(self) -> bool:
        """Whether a cluster was created on the servers, according to the local copy of the state."""
        return any("setup" in stages for stages in self.folder.read_stages().values())

    def begin_with(self, text: str, relative_to: Path | None, profile: Mapping[str, int]) -> None:
        """Initialize the state with this topology, replacing that of an earlier attempt that deployed nothing."""
        TOPOLOGY.delete(self.path)
        self.folder.create(text, SERVERS, relative_to, {self.topology.profile: dict(profile)})

    def at(self, topology: Topology) -> Self:
        """Return the same machines with another topology."""
        return replace(self, topology=topology)

    def machine(self, name: str) -> Node:
        """Return the server called ``name``; raise ``UnknownName`` if the topology has no such machine."""
        server = server_of(self.topology, self.topology.machine(name).name)
        return GuardedServer(server, self.hold) if self.hold else server

    def machines_of(self, clusters: tuple[Cluster, ...]) -> tuple[Node, ...]:
        """Return the nodes, and the witness unless the cluster is adopted; no cluster waits for a repository host."""
        services = {machine.name for machine in self.topology.services}
        if self.topology.witness and not any(cluster.witness for cluster in clusters):
            services.add(self.topology.witness.name)
        names = (name for name in needed_by(self.topology, clusters) if name not in services)
        return tuple(self.machine(name) for name in names if self.topology.is_node(name) or not self.topology.adopted)

    def way_to(self, cluster: Cluster, addresses: Iterable[str], port: int) -> AbstractAsyncContextManager[Way]:
        """Forward the port through the SSH connection to a node, because only the nodes' network may connect."""
        return server_of(self.topology, self.gateway or cluster.nodes[-1].name).forwarded([*addresses], port)

    def secrets(self) -> Secrets:
        """Return the secrets, made on the first call; an unmanaged adopted cluster raises ``DeploymentError``."""
        if self.topology.adopted and not self.topology.managed:
            raise DeploymentError(
                "tuchanka has no passwords or keys for an adopted cluster", where=self.topology.source
            )
        return super().secrets()


@dataclass(frozen=True, slots=True)
class Bare(Servers):
    """Servers that ``apply`` has just found without a cluster; a stack's ``setup`` accepts only these."""
