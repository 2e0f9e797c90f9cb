"""A deployment between two topologies: as it was, as it is wanted, and the part that exists throughout."""

from collections.abc import Mapping
from dataclasses import dataclass

from tuchanka.base.findings import Finding
from tuchanka.cluster.contract.blueprint import with_topology
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.health import list_problems
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.planning.host_moves import find_vote_obstacles, is_witness_moved
from tuchanka.manage.apply.planning.membership import list_cluster_versions, narrow_to_stable_part
from tuchanka.manage.install.needs import instances_on
from tuchanka.stacks.common.server_progress import ServerProgress
from tuchanka.topology.types import Topology

READY_S = 60.0
SEE_STATUS = "check 'tuchanka status'"


@dataclass(frozen=True, slots=True)
class Transition:
    """The ``deployment`` with the wanted topology, and by their texts with the ``earlier`` topologies."""

    deployment: Lab | Servers
    earlier: Mapping[str, Lab | Servers]

    @property
    def topologies(self) -> list[Topology]:
        """The earlier topologies; the first is the topology that was applied last."""
        return [other.topology for other in self.earlier.values()]

    @property
    def applied(self) -> Lab | Servers:
        """The deployment with the topology that was applied last."""
        return next(iter(self.earlier.values()))

    @property
    def stable(self) -> Lab | Servers:
        """The deployment without what is added or removed; this part must stay healthy throughout."""
        return with_topology(self.deployment, narrow_to_stable_part(self.deployment.topology, self.topologies))

    def find_last_with(self, machine: str, instance: str = "") -> tuple[str, Lab | Servers]:
        """Return the text and deployment of an earlier topology with the machine, and ``instance`` on it if given."""
        return next(
            (text, other)
            for text, other in self.earlier.items()
            if other.topology.has_machine(machine)
            and instance in {"", *(copied.name for copied in instances_on(other.topology, machine))}
        )

    def narrow_with(self, machine: str, instance: str = "") -> Lab | Servers:
        """Return the deployment cut down to what the topology change keeps, plus a ``machine`` that it removes.

        With ``instance``, only that instance's server on the machine may be what is removed.
        """
        former = self.find_last_with(machine, instance)[1].topology
        others = (*self.topologies, self.deployment.topology)
        return with_topology(self.deployment, narrow_to_stable_part(former, others, but=[machine]))

    async def find_problems(self, cluster: str, servers: ServerProgress | None = None) -> tuple[Finding, ...]:
        """Return the problems of a cluster; none if it is healthy by any topology of the transition."""
        wanted = self.stable.topology.cluster(cluster)
        if wanted.witness and is_witness_moved(self.topologies, self.deployment.topology):
            return tuple(find_vote_obstacles(await stack_of(wanted).observe(self.stable, wanted)))
        views = {repr(view.topology): view for view in (self.stable, *self.earlier.values(), self.deployment)}
        problems = []
        for deployment in views.values():
            for version in list_cluster_versions(cluster, [deployment.topology]):
                state = await stack_of(version).observe(deployment, version)
                if servers and deployment.topology == self.deployment.topology:
                    await servers.measure(state)
                problems.append(list_problems(state, version))
                if not problems[-1]:
                    return ()
        return problems[0]


def make_transition(deployment: Lab | Servers, topology: Topology) -> Transition:
    """Return the transition of a deployment from its applied and unfinished topologies to a new topology."""
    text = deployment.folder.read_topology() if deployment.folder.topology_file.exists() else ""
    earlier = {text: deployment.topology} | {
        begun: version for begun, version in changes.read_unfinished_texts(deployment).items() if begun != text
    }
    return Transition(
        with_topology(deployment, topology),
        {text: with_topology(deployment, version) for text, version in earlier.items()},
    )
