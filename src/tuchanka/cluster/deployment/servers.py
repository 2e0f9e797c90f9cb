"""A deployment on servers that exist. It is no ``Lab``, so nothing that makes or breaks a cluster takes it."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Self

from tuchanka.cluster.contract.stack import Stack, stack_of
from tuchanka.cluster.deployment.folder import USERS_ROOT, Stages, StateFolder, read_stages, write_stages
from tuchanka.cluster.deployment.hold import GuardedServer, Hold
from tuchanka.cluster.deployment.model import Deployment, Way, needed_by, secrets_of
from tuchanka.cluster.deployment.secrets import Secrets
from tuchanka.cluster.deployment.shared_state import find_last_copy, server_of
from tuchanka.errors import DeploymentError
from tuchanka.machines.base import Node
from tuchanka.topology.found import SERVERS
from tuchanka.topology.types import Cluster, Topology


def folder_of(topology: Topology) -> StateFolder:
    """Return this user's last copy of the state that these nodes keep; it need not exist."""
    return find_last_copy(USERS_ROOT / "on.servers", topology)


@dataclass(frozen=True, slots=True)
class Servers:
    """The servers of a topology; a command that changes something has a ``hold`` on them.

    Other commands know the ``copy`` of their state.
    """

    topology: Topology
    stack_of: Callable[[Cluster], Stack] = stack_of
    hold: Hold | None = None
    copy: StateFolder | None = None

    @property
    def folder(self) -> StateFolder:
        """The copy of their state."""
        return self.hold.folder if self.hold else self.copy or folder_of(self.topology)

    @property
    def path(self) -> Path:
        """The state folder."""
        return self.folder.path

    @property
    def is_deployed(self) -> bool:
        """Whether a cluster was made on them, as far as the copy of their state knows."""
        return any("setup" in stages for stages in self._record().values())

    def begin_with(self, text: str, relative_to: Path | None, profile: Mapping[str, int]) -> None:
        """Have the state be of this topology, whatever an earlier attempt was of; nothing is deployed yet."""
        self.folder.topology_file.unlink(missing_ok=True)
        self.folder.found(text, SERVERS, relative_to, profile)
        self.folder.keep_profiles({self.topology.profile: profile})

    def at(self, topology: Topology) -> Self:
        """Return the same machines with another topology."""
        return replace(self, topology=topology)

    def machine(self, name: str) -> Node:
        """Return the server called ``name``, if the topology has it."""
        found = server_of(self.topology, self.topology.machine(name).name)
        return GuardedServer(found, self.hold) if self.hold else found

    def nodes(self, cluster: Cluster) -> tuple[Node, ...]:
        """Return the servers of a cluster."""
        return tuple(self.machine(node.name) for node in cluster.nodes)

    def machines_of(self, clusters: tuple[Cluster, ...]) -> tuple[Node, ...]:
        """Return the nodes, and the witness unless the cluster is adopted; no cluster waits for a repository host."""
        services = {machine.name for machine in self.topology.services}
        names = (name for name in needed_by(self.topology, clusters) if name not in services)
        return tuple(self.machine(name) for name in names if self.topology.is_node(name) or not self.topology.adopted)

    def inside(self, argv: Sequence[str]) -> list[str]:
        """Return the command as it is."""
        return [*argv]

    def way_to(self, cluster: Cluster, addresses: Iterable[str], port: int) -> AbstractAsyncContextManager[Way]:
        """Go through the SSH connection to a node: only the nodes' own network is let in."""
        return server_of(self.topology, cluster.nodes[-1].name).forwarded([*addresses], port)

    def secrets(self) -> Secrets:
        """Return them, made on the first call.

        Raises:
            DeploymentError: the cluster is an adopted one.
        """
        if self.topology.adopted:
            raise DeploymentError(
                "tuchanka has no passwords or keys for an adopted cluster", where=self.topology.source
            )
        return secrets_of(self)

    def stages(self, name: str) -> tuple[str, ...]:
        """Return the stages that the server has behind it; ``create``: it was found bare, and is ours since."""
        return self._record().get(name, ())

    def keep_stages(self, name: str, stages: Sequence[str]) -> None:
        """Write them down."""
        write_stages(self.folder.record_file, {**self._record(), name: stages})

    def _record(self) -> Stages:
        return read_stages(self.folder.record_file) or {}

    def made(self, name: str) -> bool:
        """Say whether the server has any stage behind it."""
        return bool(self.stages(name))

    def snapshots(self) -> set[str]:
        """Return none."""
        return set()


@dataclass(frozen=True, slots=True)
class Bare(Servers):
    """Servers that were just seen to have no cluster: a stack's ``setup`` takes no others. See ``deploy.bare``."""


_: type[Deployment] = Servers  # mypy checks here that nothing of a deployment is missing
