"""Decides what the keeper of a replica does next. Pure.

Three states discard data. ``RESTORING`` runs a plan that has passed ``rules.refuse_loss``, ``REBUILDING`` needs
``--force`` or a directory without data, and ``DROPPING_OLD`` needs the primary's word that the new copy streams.
"""

from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Literal, NamedTuple

from tuchanka.node.replica.server import ReplicaSeen

STUCK_S, UNKNOWN_S = 10.0, 60.0
USE_FORCE = "save what you need, then use --force"
NEW_COPY = f"{USE_FORCE} for a new copy from the archive"

Request = Literal["", "restore", "force"]
Data = Literal["empty", "half-changed", "standby", "unverified", "other"]
"""A rescue leaves the data ``unverified`` until its end. ``other`` is a primary's data, or unknown files."""


class Meaning(NamedTuple):
    """The state that ``tuchanka replicas`` shows, and a template of the reason. ``waiting`` needs a person."""

    report: Literal["following", "working", "rescued", "waiting"]
    text: str


class State(Enum):
    """The states of one copy on a replica."""

    STREAMING = Meaning("following", "it streams from the primary")
    DELAYING = Meaning("following", "it replays the archive {0.delay_s} s late")
    RESCUED = Meaning("rescued", "it has the data of {0.rescue}, and is isolated")
    UNKNOWN = Meaning("working", "{0.failure}")
    COPYING = Meaning("working", "it follows a copy or a rewind that is already running")
    STARTING = Meaning("working", "the server starts")
    RECONFIGURING = Meaning("working", "the server restarts with new settings")
    SWITCHING = Meaning("working", "the server restarts to follow timeline {0.timeline}")
    RECOVERING = Meaning("working", "its server recovers, and accepts no login yet")
    CATCHING_UP = Meaning("working", "it does not stream, and has replayed up to {0.server.replayed}")
    RESTORING = Meaning("working", "it compares its data with the primary")
    REBUILDING = Meaning("working", "it restores a backup")
    DROPPING_OLD = Meaning("working", "it deletes its old data")
    ISOLATING = Meaning("working", "the rescued copy starts")
    RELEASING = Meaning("working", "it gives the rescued copy up")
    FAILING = Meaning("waiting", "{0.failure}")
    DETACHING = Meaning("waiting", "a detach has begun; repeat that command, or run 'tuchanka up' to cancel it")
    RESCUING = Meaning("waiting", "its rescue has not finished; repeat 'tuchanka detach' with --at '{0.rescue}'")
    PROMOTED = Meaning("waiting", f"it was promoted by hand; {USE_FORCE}")
    NOT_STARTING = Meaning(
        "waiting", f"its server does not start ('journalctl -t postgres-{{0.instance}}'); {NEW_COPY}"
    )
    ABANDONED = Meaning("waiting", f"it has replayed WAL that timeline {{0.timeline}} has abandoned; {NEW_COPY}")


STARTS = frozenset({State.STARTING, State.RECONFIGURING, State.SWITCHING, State.ISOLATING, State.REBUILDING})


@dataclass(frozen=True, slots=True)
class ReplicaFacts:
    """The copy at the monotonic time ``now``. After a ``failure``, no other fact is valid.

    ``is_old_replaced``: old data lies aside, and a primary confirms that the new copy streams. A delayed copy has to
    follow ``timeline``, and ``has_left`` that timeline's history if it has replayed abandoned WAL.
    """

    instance: str
    now: float
    failure: str = ""
    delay_s: int = 0
    request: Request = ""
    rescue: str = ""
    is_detaching: bool = False
    has_followed: bool = False
    data: Data = "other"
    server: ReplicaSeen = field(default_factory=lambda: ReplicaSeen(runs=False))
    is_copying: bool = False
    is_outdated: bool = False
    is_old_replaced: bool = False
    timeline: int = 1
    has_left: bool = False


@dataclass(frozen=True, slots=True)
class Memory:
    """What a keeper has learnt since its own start. A delayed server was last restarted for ``timeline``."""

    observed_at: float
    advanced_at: float = 0.0
    replayed: str = ""
    has_tried_start: bool = False
    timeline: int = 1


def decide(facts: ReplicaFacts, memory: Memory) -> State:
    """Return the copy's state. No fact that is unknown leads to an action."""
    if facts.failure:
        return State.UNKNOWN if facts.now < memory.observed_at + UNKNOWN_S else State.FAILING
    if facts.rescue:
        return _decide_rescued(facts, memory)
    server, is_forced = facts.server, facts.request == "force"
    states = (
        (facts.is_copying, State.COPYING),
        (_can_start(facts) and not memory.has_tried_start, State.STARTING),
        (facts.is_detaching, State.DETACHING),
        (server.in_recovery is False and not is_forced, State.PROMOTED),
        (facts.is_outdated, State.RECONFIGURING),
    )
    usual = _decide_delayed(facts, memory) if facts.delay_s else _decide_streaming(facts, memory)
    return next((state for applies, state in states if applies), usual)


def remember(memory: Memory, facts: ReplicaFacts, state: State, now: float) -> Memory:
    """Return the memory after a round whose action has succeeded at the time ``now``."""
    if facts.failure:
        return memory
    is_start_open = memory.has_tried_start and facts.server.in_recovery is None and state.value.report != "waiting"
    return Memory(
        observed_at=now,
        advanced_at=facts.now if _has_advanced(facts, memory) else memory.advanced_at,
        replayed=facts.server.replayed,
        has_tried_start=state in STARTS or is_start_open,
        timeline=facts.timeline if state is State.SWITCHING else memory.timeline,
    )


def remember_failure(memory: Memory, now: float) -> Memory:
    """Return the memory after a failed action, which may have left a usable copy stopped."""
    return replace(memory, observed_at=now, has_tried_start=False)


def _has_advanced(facts: ReplicaFacts, memory: Memory) -> bool:
    return facts.server.streams or facts.server.replayed != memory.replayed


def _can_start(facts: ReplicaFacts) -> bool:
    """A standby answers queries even while there is no primary. A former node's data is compared first."""
    if facts.server.runs or facts.data != "standby":
        return False
    if facts.delay_s:
        return facts.request != "force"
    return facts.has_followed and not facts.request


def _decide_streaming(facts: ReplicaFacts, memory: Memory) -> State:
    server = facts.server
    if server.streams:
        return State.DROPPING_OLD if facts.is_old_replaced else State.STREAMING
    if facts.request or not server.runs:
        return State.RESTORING
    if server.in_recovery is None:
        return State.RECOVERING
    is_idle = not _has_advanced(facts, memory) and facts.now > memory.advanced_at + STUCK_S
    return State.RESTORING if is_idle and server.lacks_wal else State.CATCHING_UP


def _decide_delayed(facts: ReplicaFacts, memory: Memory) -> State:
    """A running server would replay an abandoned timeline to its end, so a new timeline needs a restart."""
    if facts.request == "force":
        return State.REBUILDING
    if not facts.server.runs:
        has_nothing = facts.data in {"empty", "half-changed"}
        return State.REBUILDING if facts.request and has_nothing else State.NOT_STARTING
    if facts.server.in_recovery is None:
        return State.RECOVERING
    if facts.has_left:
        return State.ABANDONED
    return State.DELAYING if facts.timeline == memory.timeline else State.SWITCHING


def _decide_rescued(facts: ReplicaFacts, memory: Memory) -> State:
    """Until the recovery is verified, the data belongs to ``tuchanka detach``."""
    if facts.request == "force":
        return State.RELEASING
    if facts.data in {"standby", "unverified"}:
        return State.RESCUING
    if facts.server.runs:
        return State.RESCUED if facts.server.in_recovery is False else State.RECOVERING
    return State.ISOLATING if facts.data == "other" and not memory.has_tried_start else State.NOT_STARTING
