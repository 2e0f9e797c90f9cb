"""What a command of the program finds where there is no cluster: a lab whose only node is a container."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.real.servers import NODE, Container, Servers
from tuchanka.base.errors import MachineError
from tuchanka.base.quorum import QuorumState
from tuchanka.cluster.contract import stack
from tuchanka.cluster.contract.restore import Refill
from tuchanka.cluster.deployment import folder
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.state import ClusterState, Copy, InstanceState, NodeState
from tuchanka.machines.providers import registry
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster


class Place(Servers):
    """Provider and stack: each instance is one server, and what a cluster would do after a restore is done here."""

    def __getattr__(self, name: str) -> Any:
        return getattr(PACEMAKER, name)

    def machine(self, name: str) -> Container:
        if name != NODE:
            raise MachineError("only the topology has this machine", where=name)
        return self.node

    async def tidy(self) -> None:
        """Nothing runs on beside the node."""

    async def prepare(self) -> None:
        """It is there."""

    async def observe(self, lab: Deployment, cluster: Cluster, *, thorough: bool = False) -> ClusterState:
        del thorough
        found = [InstanceState(one.name, (await self.copy(one),)) for one in cluster.instances]
        node = NodeState(NODE, cluster.nodes[0].site, "on", True, True, False, False, False, "armed")
        return ClusterState(
            cluster.name, (node,), QuorumState(True, 1, 1, None, 1), tuple(found), (), NODE, None, False
        )

    async def copy(self, instance: Instance) -> Copy:
        role = (await self.read_roles(None, None, instance))[NODE]  # type: ignore[arg-type]
        return Copy(NODE, role, role == "standby", None, None, None, None, None)

    async def plan_cold_start(self, *_: object) -> None:
        """A single server leaves no choice."""

    async def restore_all(self, lab: Lab, cluster: Cluster, *_: object, **__: object) -> tuple[()]:
        for instance in cluster.instances:
            if not await pg_ctl.port(self.node, instance.paths):
                await pg_ctl.start(self.node, instance.paths)
        return ()

    def plan_swap(self, lab: Lab, cluster: Cluster, refills: Sequence[Refill], away: Sequence[str]) -> Swap:
        assert not away
        (copy,) = refills
        return Swap(self.node, cluster.instance(copy.instance))


@dataclass
class Swap:
    """Does what a cluster does: stop, start as a standby, promote."""

    node: Container
    instance: Instance

    async def check(self) -> None:
        """Nothing suspends a plain server."""

    async def stop(self, _: Progress) -> None:
        if await pg_ctl.port(self.node, self.instance.paths):
            await pg_ctl.stop(self.node, self.instance.paths)

    async def promote(self, _: Progress) -> None:
        await pg_ctl.start(self.node, self.instance.paths)
        await psql(self.node, self.instance.port, "select pg_promote();")

    async def rebuild(self, _: Progress) -> None:
        """There is no standby."""


PACEMAKER = stack.stack_of.__globals__["_stack"]("pacemaker")


def stand_on(first: int, run: Path) -> None:
    """Let this process find the container whose first process is ``first``, and keep its locks in ``run``."""
    place = Place(Container(first))
    patched: Mapping[Any, Mapping[str, Any]] = {
        stack: {"_stack": lambda *_: place},
        folder: {"RUN": run},
        registry: {"make": lambda *_, **__: place},
    }
    for owner, names in patched.items():
        for name, value in names.items():
            setattr(owner, name, value)
