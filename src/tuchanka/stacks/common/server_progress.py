"""The progress of a cluster's servers that start, stop, are copied or catch up, for waits that grow with the data."""

from collections.abc import Awaitable, Callable, Coroutine, Hashable, Iterable, Mapping, Sequence
from typing import Any, TypeVar

from tuchanka.base.waiting import together, wait_until, while_progressing
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.state import ClusterState
from tuchanka.node.postgres.long_work import SERVER_STILL_S, Meter
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

T = TypeVar("T")
State = TypeVar("State", bound=ClusterState)


def make_meter(deployment: Deployment, node: str, instances: Iterable[Instance]) -> Meter:
    """Return a meter of the I/O and CPU work of a node's starting or stopping servers, base backups and rewinds."""
    data = [instance.paths.data for instance in instances]
    copies = [f"(pg_basebackup|pg_rewind|postgres --single) .*{directory}" for directory in data]
    return Meter(deployment.machine(node), servers=data, commands=copies)


async def watch_servers(
    deployment: Deployment,
    instances: Sequence[Instance],
    work: Coroutine[Any, Any, T],
    *,
    what: str,
    still_s: float = SERVER_STILL_S,
) -> T:
    """Return the result of work that waits for servers of these instances to stop, start or be copied on any node.

    Raises:
        DeadlineExceeded: no server has made progress for ``still_s`` seconds; the work was cancelled.
    """
    nodes = dict.fromkeys(node for instance in instances for node in instance.nodes)
    meters = [make_meter(deployment, node, instances) for node in nodes]

    async def count_steps() -> int:
        return sum(await together(*(meter.measure() for meter in meters)))

    return await while_progressing(work, count_steps, still_s=still_s, what=what)


class ServerProgress:
    """Gives ``wait_until`` its ``remaining``; the wait calls ``measure`` with each state that it has observed."""

    def __init__(self, deployment: Deployment, cluster: Cluster) -> None:
        self._deployment = deployment
        self._instances = cluster.instances
        self._meters: dict[str, Meter] = {}
        self._backlog: Mapping[str, int] = {}

    async def measure(self, state: ClusterState) -> None:
        """Record the standbys' backlog in ``state``, and measure I/O and CPU on nodes whose server is silent."""
        self._backlog = state.backlog
        answering = {node.name for node in state.nodes if node.power == "on" and not node.silent}
        unanswered = {
            copy.node for instance in state.instances for copy in instance.copies if copy.in_recovery is None
        }
        await together(*(self._find_meter(node).measure() for node in answering & unanswered))

    def remaining(self) -> Mapping[str, int]:
        """Return numbers that fall while any server makes progress."""
        measured = {name: left for meter in self._meters.values() for name, left in meter.remaining.items()}
        return {**self._backlog, **measured}

    def _find_meter(self, node: str) -> Meter:
        if node not in self._meters:
            self._meters[node] = make_meter(self._deployment, node, self._instances)
        return self._meters[node]


async def wait_for_state(
    deployment: Deployment,
    cluster: Cluster,
    observe: Callable[[Deployment, Cluster], Awaitable[State]],
    list_missing: Callable[[State], Sequence[str]],
    *,
    what: str,
    deadline_s: float,
    interval_s: float,
) -> State:
    """Return the first observed state in which ``list_missing`` finds nothing.

    Raises:
        DeadlineExceeded: the cluster has made no progress for ``deadline_s``; the message says what is missing.
    """
    missing: Sequence[str] = ()
    reached: Hashable = None
    servers = ServerProgress(deployment, cluster)

    async def observe_complete() -> State | None:
        nonlocal missing, reached
        state = await observe(deployment, cluster)
        await servers.measure(state)
        missing, reached = list_missing(state), state.reached
        return None if missing else state

    return await wait_until(
        observe_complete,
        deadline_s=deadline_s,
        interval_s=interval_s,
        what=what,
        why_not=lambda: ", ".join(missing),
        reached=lambda: reached,
        remaining=servers.remaining,
        hint="run 'tuchanka status' for details",
    )
