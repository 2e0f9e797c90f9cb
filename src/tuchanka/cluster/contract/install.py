"""How a stack renders its files, and creates a cluster."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Protocol

from tuchanka.base.files import File
from tuchanka.machines.base import Node
from tuchanka.topology.types import Cluster, Topology

if TYPE_CHECKING:
    from tuchanka.cluster.deployment.model import Deployment, Lab
    from tuchanka.cluster.deployment.servers import Bare


class Installer(Protocol):
    """The members of a stack that install machines and create clusters."""

    def render_files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file of the stack's files on a machine, without secrets."""

    def render_scripts(self, topology: Topology, cluster: Cluster) -> Mapping[str, str]:
        """Return name → script by which an administrator could configure the cluster by hand."""

    async def install(self, deployment: "Deployment", machine: Node) -> None:
        """Give a machine that has its rendered files the stack's secrets and certificates."""

    async def setup(self, deployment: "Lab | Bare", cluster: Cluster) -> None:
        """Create the cluster and its instances on installed machines, and leave everything stopped."""
