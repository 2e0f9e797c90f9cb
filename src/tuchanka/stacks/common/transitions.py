"""The progress of a cluster's servers that start, stop, are copied or catch up, for waits that grow with the data."""

from collections.abc import Mapping

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.state import ClusterState
from tuchanka.postgres.long_work import Meter
from tuchanka.topology.types import Cluster
from tuchanka.waiting import together


class Transitions:
    """Gives ``wait_until`` its ``remaining``; the wait calls ``measure`` with each state that it has observed."""

    def __init__(self, deployment: Deployment, cluster: Cluster) -> None:
        self._deployment = deployment
        self._data = [instance.paths.data for instance in cluster.instances]
        self._meters: dict[str, Meter] = {}
        self._backlog: Mapping[str, int] = {}

    async def measure(self, state: ClusterState) -> None:
        """Take in the state, and measure the nodes on which a server does not answer."""
        self._backlog = state.backlog
        answering = {node.name for node in state.nodes if node.power == "on" and not node.silent}
        closed = {copy.node for instance in state.instances for copy in instance.copies if copy.in_recovery is None}
        await together(*(self._find_meter(node).measure() for node in answering & closed))

    def remaining(self) -> Mapping[str, int]:
        """Return numbers that fall while any server makes progress."""
        measured = {name: left for meter in self._meters.values() for name, left in meter.remaining.items()}
        return {**self._backlog, **measured}

    def _find_meter(self, node: str) -> Meter:
        if node not in self._meters:
            # Patroni runs these itself, and recovers a crashed server in single-user mode.
            copies = [f"(pg_basebackup|pg_rewind|postgres --single) .*{data}" for data in self._data]
            self._meters[node] = Meter(self._deployment.machine(node), servers=self._data, commands=copies)
        return self._meters[node]
