"""A deployment between two topologies, seen as it was, as it is to be, and as what lasts."""

from collections.abc import Mapping
from dataclasses import dataclass

from tuchanka.cluster.contract.blueprint import with_topology
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.health import problems
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.reshape import versions_of, what_lasts
from tuchanka.manage.apply.wanted import instances_on
from tuchanka.topology.types import Topology


@dataclass(frozen=True, slots=True)
class Course:
    """A deployment on its way: as it is to be (``lab``), and by the text of each ``earlier`` topology."""

    deployment: Lab | Servers
    earlier: Mapping[str, Lab | Servers]

    @property
    def topologies(self) -> list[Topology]:
        """The earlier ones; the first was applied last."""
        return [other.topology for other in self.earlier.values()]

    @property
    def lasting(self) -> Lab | Servers:
        """What has to be healthy all the way."""
        return with_topology(self.deployment, what_lasts(self.deployment.topology, self.topologies))

    def last_with(self, machine: str, instance: str = "") -> tuple[str, Lab | Servers]:
        """Return the text and the deployment that had a machine that goes, or this instance on it."""
        return next(
            (text, other)
            for text, other in self.earlier.items()
            if other.topology.has_machine(machine)
            and instance in {"", *(one.name for one in instances_on(other.topology, machine))}
        )

    def lasting_with(self, machine: str, instance: str = "") -> Lab | Servers:
        """Return what lasts, and that."""
        had = self.last_with(machine, instance)[1].topology
        return with_topology(
            self.deployment, what_lasts(had, (*self.topologies, self.deployment.topology), but=[machine])
        )

    async def problems(self, cluster: str) -> tuple[str, ...]:
        """Return what is wrong with a cluster; nothing where it is healthy as it was, as it is to be, or between."""
        found = []
        for deployment in {
            repr(one.topology): one for one in (self.lasting, *self.earlier.values(), self.deployment)
        }.values():
            for own in versions_of(cluster, [deployment.topology]):
                found.append(problems(await stack_of(own).observe(deployment, own), own))
                if not found[-1]:
                    return ()
        return found[0]


def course_of(deployment: Lab | Servers, topology: Topology) -> Course:
    """Return the way of a deployment from what was applied, and begun, to a topology."""
    text = (
        deployment.folder.topology_file.read_text(encoding="utf-8")
        if deployment.folder.topology_file.exists()
        else ""
    )
    earlier = {text: deployment.topology} | {
        begun: one for begun, one in changes.unfinished_texts(deployment).items() if begun != text
    }
    return Course(
        with_topology(deployment, topology), {text: with_topology(deployment, one) for text, one in earlier.items()}
    )
