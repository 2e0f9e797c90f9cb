"""What a probe without an answer leaves unknown. A busy server looks like a dead one, so no repair may rest on it."""

from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from typing import TypeVar

from tuchanka.base.waiting import wait_until
from tuchanka.cluster.state import ClusterState

State = TypeVar("State", bound=ClusterState)
ANSWER_S = 60.0


def find_possible_primaries(state: ClusterState, away: Collection[str] = ()) -> Iterator[str]:
    """Describe the copies that may be serving clients without a known role, except on nodes that are ``away``."""
    for instance in state.instances:
        for copy in instance.copies:
            if copy.may_be_primary and copy.node not in away:
                yield f"{instance.name} on {copy.node} may be the primary"


def find_start_unknowns(state: ClusterState, away: Collection[str] = ()) -> Iterator[str]:
    """Describe what has to be known before a cold start, which stops whatever runs."""
    if state.unseen:
        yield from (node.silence for node in state.nodes if node.silent and node.name not in away)
    yield from find_possible_primaries(state, away)


def find_unknown_copies(state: ClusterState, nodes: Collection[str]) -> Iterator[str]:
    """Describe the copies on these nodes that may be healthy although they were not seen streaming.

    A copy that the cluster has stopped, or has declared failed, needs no answer of its own.
    """
    for instance in state.instances:
        for copy in (copy for copy in instance.copies if copy.node in nodes):
            if copy.role == "unknown":
                yield f"the role of {instance.name} on {copy.node} is unknown"
            elif instance.is_streaming_unknown(copy) and instance.name not in state.node(copy.node).lasting:
                yield f"it is unknown whether {instance.name} on {copy.node} is streaming"


def find_node_unknowns(state: ClusterState, node: str) -> Iterator[str]:
    """Describe what has to be known before the restore of a node that is switched on can be planned."""
    if state.node(node).silent:
        yield state.node(node).silence
    yield from find_unknown_copies(state, [node])
    yield from find_possible_primaries(state)


async def observe_until_known(
    observe: Callable[[], Awaitable[State]], find_unknowns: Callable[[State], Iterable[str]]
) -> State:
    """Return the first observation in which ``find_unknowns`` finds nothing, or raise ``DeadlineExceeded``."""
    unknown = ""

    async def observe_once() -> State | None:
        nonlocal unknown
        state = await observe()
        unknown = next(iter(find_unknowns(state)), "")
        return None if unknown else state

    return await wait_until(
        observe_once,
        deadline_s=ANSWER_S,
        interval_s=1,
        what="an answer from the nodes",
        why_not=lambda: unknown,
        hint="check whether the nodes are overloaded or hung, then repeat the command",
    )
