"""Observes clusters and their services: the work of ``status``."""

import asyncio
import math
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from tuchanka.api.call import Call, by_hand
from tuchanka.api.opening import open_as_described, select_clusters
from tuchanka.base.waiting import both, together
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment import service_health
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.service_health import MachineHealth
from tuchanka.cluster.health import list_reported_problems, with_findings_of
from tuchanka.cluster.state import ClusterState
from tuchanka.topology.types import Cluster

THOROUGH_S = 10.0
AGAIN_S = 2.0


@dataclass(frozen=True, slots=True)
class Seen:
    """One observation: the clusters' states, each cluster's problems (``reasons``), and the machines for services.

    ``found`` maps each machine, including the nodes, to the problems that its services report.
    """

    states: Sequence[ClusterState]
    reasons: Mapping[str, Sequence[str]]
    services: Sequence[MachineHealth] = ()
    found: Mapping[str, Sequence[str]] = field(default_factory=dict)


class ClusterWatch:
    """Observes clusters repeatedly; failover readiness and the services are checked every ``THOROUGH_S`` seconds.

    ``say`` rewrites each problem for the reader.
    """

    def __init__(self, deployment: Deployment, chosen: tuple[Cluster, ...], say: Callable[[str], str] = str) -> None:
        self.deployment, self.chosen, self.say = deployment, chosen, say
        self.here: Callable[[str], str] = (
            partial(by_hand, managed=deployment.topology.managed) if deployment.topology.adopted else str
        )
        self._problems: dict[str, tuple[str, ...]] = {}
        self._services: tuple[MachineHealth, ...] = ()
        self._looked = -math.inf
        self._states: dict[str, ClusterState] = {}
        self.reasons: dict[str, tuple[str, ...]] = {}

    async def look(self) -> Seen:
        """Observe the clusters once, and return their states and problems."""
        thorough = time.monotonic() - self._looked >= THOROUGH_S
        looks = together(*(stack_of(one).observe(self.deployment, one, thorough=thorough) for one in self.chosen))
        if thorough:
            names = [name for cluster in self.chosen for name in service_health.around(self.deployment, cluster)]
            states, self._problems = await both(looks, service_health.problems(self.deployment, names))
            states = await together(*map(self._add_losses, self.chosen, states))
            self._services = await service_health.machines(self.deployment, self._problems)
            self._states = {state.name: state for state in states}
            self._looked = time.monotonic()
        else:
            states = [with_findings_of(self._states.get(state.name), state) for state in await looks]
        self.reasons = {
            cluster.name: (
                *(self.say(self.here(line)) for line in list_reported_problems(state, cluster)),
                *(line for name in service_health.around(self.deployment, cluster) for line in self._problems[name]),
            )
            for cluster, state in zip(self.chosen, states, strict=True)
        }
        return Seen(states, self.reasons, self._services, self._problems)

    async def _add_losses(self, cluster: Cluster, state: ClusterState) -> ClusterState:
        if not any(copy.role == "stopped" for instance in state.instances for copy in instance.copies):
            return state
        from tuchanka.manage.operations.losses import add_loss_findings  # noqa: PLC0415 - status starts sooner

        return await add_loss_findings(self.deployment, cluster, state)

    async def look_twice(self) -> Seen:
        """Observe the clusters; repeat that once if a problem may only be the late answer of a busy node."""
        seen = await self.look()
        unreached = any(node.why_silent for state in seen.states for node in state.nodes)  # that took its time
        if not unreached and any(state.late and seen.reasons[state.name] for state in seen.states):
            await asyncio.sleep(AGAIN_S)
            self._looked = -math.inf
            seen = await self.look()
        return seen


def omit_uncreated(deployment: Deployment, chosen: tuple[Cluster, ...]) -> tuple[Cluster, ...]:
    """Omit a lab's clusters that have no machine yet, unless no cluster would remain."""
    if not isinstance(deployment, Lab):
        return chosen
    made = tuple(c for c in chosen if any(deployment.made(node.name) for node in c.nodes))
    return made or chosen


def watch_clusters(call: Call, names: Sequence[str] | None, say: Callable[[str], str] = str) -> ClusterWatch:
    """Open the call's deployment, and return a watch of the named clusters or of all that have been created."""
    deployment = open_as_described(call)
    clusters = select_clusters(deployment.topology, names)
    return ClusterWatch(deployment, clusters if names else omit_uncreated(deployment, clusters), say)
