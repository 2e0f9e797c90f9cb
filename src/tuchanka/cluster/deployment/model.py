"""A deployment at run time: the frozen topology, its folder, and its machines.

A ``Lab`` has a provider's machines, and ``servers.Servers`` are reached by SSH.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Self, TypeAlias

from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.secrets import Secrets, ensure_secrets
from tuchanka.machines.base import Machine, Node, Provider
from tuchanka.services import registry
from tuchanka.topology.types import Cluster, Topology

Way: TypeAlias = tuple[dict[str, str], int]
"""Each cluster address → the address at which this host reaches it; and the port to use with all of them."""


class Deployment(ABC):
    """A topology on machines that can run commands and store files: a lab, or servers.

    A function that takes a ``Deployment`` also works on servers: mypy rejects any use of a lab's capabilities.
    """

    if TYPE_CHECKING:  # a subclass has them as fields or as properties

        @property
        def topology(self) -> Topology:
            """The topology that describes the machines and clusters."""

        @property
        def folder(self) -> StateFolder:
            """The state folder, with the applied topology, the secrets and the stages."""

    @property
    def path(self) -> Path:
        """The state folder."""
        return self.folder.path

    @abstractmethod
    def at(self, topology: Topology) -> Self:
        """Return the same machines with another topology."""

    @abstractmethod
    def machine(self, name: str) -> Node:
        """Return the machine called ``name``; raise ``UnknownName`` if the topology has no such machine."""

    def nodes(self, cluster: Cluster) -> tuple[Node, ...]:
        """Return the machines of a cluster."""
        return tuple(self.machine(node.name) for node in cluster.nodes)

    @abstractmethod
    def machines_of(self, clusters: tuple[Cluster, ...]) -> tuple[Node, ...]:
        """Return the machines that the clusters need: the witness, the service machines, and the nodes."""

    def inside(self, argv: Sequence[str]) -> list[str]:
        """Return the local command that runs ``argv`` in the clusters' network; by default ``argv`` itself."""
        return [*argv]

    @abstractmethod
    def way_to(self, cluster: Cluster, addresses: Iterable[str], port: int) -> AbstractAsyncContextManager[Way]:
        """Open a route to a port of these addresses; yield address → local address, and the port to use.

        The first address must accept connections. Raise ``NoWay`` if the port can't be forwarded.
        """

    def secrets(self) -> Secrets:
        """Return the passwords and keys in the state folder; those that the topology needs are made if missing."""
        of_stacks = (name for cluster in self.topology.clusters for name in cluster.traits.secrets)
        return ensure_secrets(self.folder, (*registry.secrets(self.topology), *of_stacks))

    def stages(self, name: str) -> tuple[str, ...]:
        """Return which of the stages ``create``, ``install`` and ``setup`` the machine has completed, in order.

        For an existing server, ``create`` means that the deployment has claimed it.
        """
        return self.folder.read_stages().get(name, ())

    def keep_stages(self, name: str, stages: Sequence[str]) -> None:
        """Record a machine's completed stages (``create``, ``install``, ``setup``); the caller holds the lock."""
        self.folder.record_stages(name, stages)

    def made(self, name: str) -> bool:
        """Return whether the machine has completed any of the stages ``create``, ``install`` and ``setup``."""
        return bool(self.stages(name))

    def snapshots(self) -> set[str]:
        """Return the names of the machines' snapshots: none by default; ``Lab`` overrides this."""
        return set()


@dataclass(frozen=True, slots=True)
class Lab(Deployment):
    """A deployment on a provider's machines, which can be powered off, disconnected and snapshotted."""

    folder: StateFolder
    topology: Topology
    provider: Provider

    def at(self, topology: Topology) -> Self:
        """Return the same machines with another topology."""
        return replace(self, topology=topology)

    def machine(self, name: str) -> Machine:
        """Return the machine called ``name``; raise ``UnknownName`` if the topology has no such machine."""
        return self.provider.machine(self.topology.machine(name).name)

    def nodes(self, cluster: Cluster) -> tuple[Machine, ...]:
        """Return the machines of a cluster."""
        return tuple(self.machine(node.name) for node in cluster.nodes)

    def machines_of(self, clusters: tuple[Cluster, ...]) -> tuple[Machine, ...]:
        """Return the machines that the clusters need: the witness, the service machines, and the nodes."""
        return tuple(map(self.machine, needed_by(self.topology, clusters)))

    def snapshots(self) -> set[str]:
        """Return the names of all snapshots that any machine has."""
        made = [machine.name for machine in self.topology.machines if self.made(machine.name)]
        return {name for machine in made for name in self.machine(machine).snapshots()}

    def inside(self, argv: Sequence[str]) -> list[str]:
        """Return the command of this host that runs ``argv`` in the lab's network."""
        return self.provider.inside(argv)

    def way_to(self, cluster: Cluster, addresses: Iterable[str], port: int) -> AbstractAsyncContextManager[Way]:
        """Return the addresses unchanged: the lab's network reaches them directly."""
        return nullcontext(({address: address for address in addresses}, port))


def needed_by(topology: Topology, clusters: Sequence[Cluster]) -> tuple[str, ...]:
    """Return the names of the witness if needed, the service machines (such as repository hosts), and the nodes."""
    is_needed = topology.has_archive_on_witness or any(cluster.witness for cluster in clusters)
    witness = [topology.witness.name] if topology.witness and is_needed else []
    nodes = (node.name for cluster in clusters for node in cluster.nodes)
    return (*witness, *(machine.name for machine in topology.services), *nodes)
