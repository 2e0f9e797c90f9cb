"""How a stack takes over servers that already run, and lets go of them, without restarting any.

Each stack has a module ``stacks/NAME/single_server.py`` with these functions.
"""

from importlib import import_module
from typing import Protocol

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.machines.base import Node
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster


class Handover(Protocol):
    """A stack's part in ``data_from``, ``hand-back`` and ``leave``."""

    def start_options(self, instance: Instance) -> str:
        """Return the options of postgres with which the stack finds no reason to restart a server."""

    def render_roles(self, deployment: Deployment, instance: Instance) -> str:
        """Return the statements that create the stack's own roles."""

    def name_slot(self, node: str) -> str:
        """Return the name of the replication slot that the stack keeps for a node."""

    def is_release_too_old(self, instance: Instance, version_number: int) -> bool:
        """Say whether PostgreSQL's minor release ``version_number`` is too old for the instance under this stack."""

    async def prepare_restart(self, deployment: Deployment, instance: Instance) -> None:
        """Prepare the nodes for the time in which the servers have the cluster's files, but no stack runs."""

    async def clear_node(self, node: Node, instance: Instance) -> None:
        """Stop the stack's timers and delete its records on a node that returns to being a single server."""

    async def take_over(self, deployment: Deployment, cluster: Cluster, note: Note) -> None:
        """Start the stack for the first time over running servers, and wait until standbys can find the primaries.

        They find them by the VIPs under Pacemaker, and by the leader lock under Patroni.
        """

    async def let_go(self, deployment: Deployment, cluster: Cluster) -> None:
        """Stop the stack, which is in maintenance mode, on all machines and for good; the servers keep running."""

    async def retire_voter(self, machine: Node, *, is_witness: bool) -> None:
        """Stop the stack's remaining services on a removed node, or on a witness that no other cluster uses."""

    async def list_witnessed(self, witness: Node) -> set[str]:
        """Return the names of the clusters that use this witness; empty if the stack can't share a witness."""


def handover_of(cluster: Cluster) -> Handover:
    """Return the module by which the cluster's stack takes over running PostgreSQL servers, and releases them."""
    handover: Handover = import_module(f"tuchanka.stacks.{cluster.stack}.single_server")
    return handover
