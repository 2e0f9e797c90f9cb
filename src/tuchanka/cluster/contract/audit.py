"""What a stack contributes to trials: predictions, evidence and audits."""

from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Protocol

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.measure.events.facts import NodeFacts
from tuchanka.topology.prediction import Prediction, Reaction
from tuchanka.topology.types import Cluster, Topology

if TYPE_CHECKING:
    from tuchanka.measure.events.kinds import Event


Unsettled = Callable[[Mapping[str, NodeFacts]], bool]
"""Says whether the nodes' facts may still settle by themselves."""


FinishAudit = Callable[[int, Unsettled], Awaitable[tuple["Event", ...]]]
"""Audits the nodes after the trial with this number, and returns the events for the history."""


class Auditor(Protocol):
    """The members of a stack that predict and audit trials."""

    @property
    def evidence(self) -> Mapping[str, str]:
        """File name → the shell command whose output is saved from each node after a failed trial."""

    def predict(self, topology: Topology, cluster: Cluster, reaction: Reaction) -> Prediction | None:
        """Predict the cluster's reaction to a fault of the primary's node; ``None`` if it can't be predicted."""

    async def begin_audit(self, deployment: Deployment, cluster: Cluster) -> FinishAudit:
        """Record the facts of a healthy cluster before a trial, and return the function that audits it afterwards."""
