"""The history: typed, append-only events, one JSON object a line (``history.jsonl``).

Every ``t`` (and ``sent``) is seconds of ``CLOCK_MONOTONIC`` of the host that measures; ``Clock`` events tie it to
wall-clock time. What judges a trial (``analysis``, ``report``) reads these events and nothing else. No event ever
holds a secret. They stand here in the order in which a trial writes them.
"""

from dataclasses import dataclass, field, fields
from functools import cache
from typing import Any, ClassVar, Literal

from tuchanka.measure.events.facts import NodeFacts

Outcome = Literal["acknowledged", "warned", "refused", "indeterminate"]
WORDS = {"indeterminate": "unclear", "lost": "acknowledged, then lost"}
"""What people read, where that isn't what programs read."""
KINDS: dict[str, type[Event]] = {}
"""What a line of a history calls its event → the event; each class puts itself here."""


@dataclass(frozen=True, slots=True)
class Event:
    """What every event has: when it happened."""

    kind: ClassVar[str]
    t: float

    def __init_subclass__(cls) -> None:
        """Register the event class under its ``kind``, so that recorded events can be parsed."""
        KINDS[cls.kind] = cls

    def values(self) -> dict[str, Any]:
        """Return the event's values as JSON holds them."""
        kind: type = type(self)
        return {name: getattr(self, name) for name in _names(kind)}


@cache
def _names(kind: type) -> tuple[str, ...]:
    return tuple(member.name for member in fields(kind))


@dataclass(frozen=True, slots=True)
class Clock(Event):
    """The host's wall clock (``wall``, in seconds since the epoch) at the monotonic time ``t``."""

    kind: ClassVar[str] = "clock"
    wall: float


@dataclass(frozen=True, slots=True)
class RunStarted(Event):
    """The subject and the environment of the run. ``versions`` maps each program to its version.

    A run that was interrupted and goes on has another one. ``command`` is the command line that repeats it.
    ``helpers`` says of each helper whether it was in force; empty where that wasn't recorded.
    With ``records_completion``, the run is incomplete unless its history has ``RunCompleted``.
    """

    kind: ClassVar[str] = "run-started"
    lab: str
    profile: str
    provider: str
    cores: int
    versions: dict[str, str] = field(default_factory=dict)
    memory_bytes: int = 0
    command: str = ""
    helpers: dict[str, bool] = field(default_factory=dict)
    records_completion: bool = False


@dataclass(frozen=True, slots=True)
class RunCompleted(Event):
    """The run has done all its trials, or has used up its duration."""

    kind: ClassVar[str] = "run-completed"


@dataclass(frozen=True, slots=True)
class CampaignPlanned(Event):
    """The campaign's parameters, and the trials derived from the parameters and the seed.

    Each of ``trials`` is number, cluster, instance, fault and target as asked for (a role or a name). ``rounds`` and
    ``duration_s`` (seconds) are null where nothing was said. ``command`` is the command line that repeats it all.
    ``load`` is what the instances had to serve meanwhile, as ``--load`` takes it; empty: nothing.
    ``workload`` are the transactions that were judged, as "kind:transactions a second:isolation"; empty: none.
    """

    kind: ClassVar[str] = "campaign-planned"
    seed: int
    clusters: list[str]
    faults: list[str]
    target: str
    rounds: int | None
    duration_s: float | None
    command: str
    trials: list[list[Any]]
    load: str = ""
    workload: str = ""


@dataclass(frozen=True, slots=True)
class TrialStarted(Event):
    """A trial started on a healthy cluster. ``predicted`` maps each phase to its seconds, in order.

    ``instances`` maps every instance of the cluster to its nodes; ``broken`` are the machines that the target stands
    for; ``promises`` maps the checks to be made to what the topology promises (``campaign.promises``; empty: what
    every cluster promises). ``planned``: it is an operation, which prepares itself while everything is served.
    """

    kind: ClassVar[str] = "trial-started"
    trial: int
    cluster: str
    instance: str
    fault: str
    target: str
    target_role: str
    predicted: dict[str, float] = field(default_factory=dict)
    instances: dict[str, list[str]] = field(default_factory=dict)
    broken: list[str] = field(default_factory=list)
    promises: dict[str, str] = field(default_factory=dict)
    planned: bool = False


@dataclass(frozen=True, slots=True)
class Write(Event):
    """One write through the primary's VIP, scheduled for ``due``; ``t`` is when the outcome was known.

    ``acknowledged``: the COMMIT was answered. ``warned``: it was answered with a warning (in ``error``), as it is
    where the wait for a synchronous standby was cancelled. ``refused``: the server said no, or the statement was
    never sent. ``indeterminate``: the statement was sent and its answer never came.
    """

    kind: ClassVar[str] = "write"
    instance: str
    seq: int
    due: float
    sent: float
    outcome: Outcome
    error: str = ""


@dataclass(frozen=True, slots=True)
class WritesServed(Event):
    """All writes from ``first`` to ``last`` were acknowledged, each within ``longest_s``.

    It stands for as many ``write`` events; ``due`` is when the first was due, ``t`` when the last was answered.
    """

    kind: ClassVar[str] = "writes-served"
    instance: str
    first: int
    last: int
    due: float
    longest_s: float


@dataclass(frozen=True, slots=True)
class Read(Event):
    """One read through a standby VIP; ``t`` is when the answer arrived or the read timed out.

    ``ok`` is false where nothing was read. ``seq`` is the newest sequence number seen (0: none yet) and ``age`` the
    seconds between that row's writing and ``t``. ``connection`` is the number of the connection that was read from
    (each has a number of its own, and leads to one server); None where none was, or in histories
    that are older than this number.
    """

    kind: ClassVar[str] = "read"
    instance: str
    vip: str
    due: float
    ok: bool
    seq: int = 0
    age: float = 0.0
    error: str = ""
    connection: int | None = None


@dataclass(frozen=True, slots=True)
class RoleProbe(Event):
    """Whether a node accepted writes, by a direct query between ``due`` and ``t``.

    ``lsn`` is the log position in bytes that it had (a primary: written, a standby: received); None where it didn't
    say. ``closed``: it is unreachable because its kernel or server refuses connections. ``timeline`` is the timeline
    that it writes or receives, if it was asked and may tell.
    """

    kind: ClassVar[str] = "role-probe"
    instance: str
    node: str
    due: float
    role: Literal["primary", "standby", "unreachable"]
    lsn: int | None = None
    closed: bool = False
    timeline: int | None = None


@dataclass(frozen=True, slots=True)
class Streaming(Event):
    """A primary's standbys at ``due``: name → ``state/sync_state`` from pg_stat_replication."""

    kind: ClassVar[str] = "streaming"
    instance: str
    node: str
    due: float
    standbys: dict[str, str]

    @property
    def is_synchronous(self) -> bool:
        """Whether commits wait for one of the standbys."""
        return any(state.endswith(("/sync", "/quorum")) for state in self.standbys.values())


@dataclass(frozen=True, slots=True)
class VipHolders(Event):
    """The nodes that answered an ARP request for a VIP, sent at ``due``; ``t`` is the last answer (or ``due``).

    ``nodes`` are the names of the nodes, or the hardware address where it is no node's. At the proxies' VIP, a node
    must have answered a ping, too.
    """

    kind: ClassVar[str] = "vip-holders"
    instance: str
    vip: str
    due: float
    nodes: list[str]


@dataclass(frozen=True, slots=True)
class VipAnnounced(Event):
    """A node announced a VIP by gratuitous ARP."""

    kind: ClassVar[str] = "vip-announced"
    instance: str
    vip: str
    node: str


@dataclass(frozen=True, slots=True)
class RecorderLate(Event):
    """The heartbeat process was delayed: a beat scheduled for ``due`` started at ``t``."""

    kind: ClassVar[str] = "recorder-late"
    what: str
    due: float


@dataclass(frozen=True, slots=True)
class FaultInjected(Event):
    """The fault took effect at ``t``."""

    kind: ClassVar[str] = "fault-injected"
    trial: int
    fault: str
    target: str


@dataclass(frozen=True, slots=True)
class FaultHealed(Event):
    """The fault was healed at ``t``."""

    kind: ClassVar[str] = "fault-healed"
    trial: int
    fault: str
    target: str


@dataclass(frozen=True, slots=True)
class ServiceHeld(Event):
    """The fault was held for ``seconds``, until ``t``, because the service cannot recover before the healing."""

    kind: ClassVar[str] = "service-held"
    trial: int
    seconds: float


@dataclass(frozen=True, slots=True)
class ServiceStable(Event):
    """Writes and fresh reads had resumed and were stable."""

    kind: ClassVar[str] = "service-stable"
    trial: int


@dataclass(frozen=True, slots=True)
class CommitsCounted(Event):
    """The sequence numbers on the surviving primary, as closed ranges; ``up_to`` is the last number sent."""

    kind: ClassVar[str] = "commits-counted"
    trial: int
    instance: str
    node: str
    up_to: int
    ranges: list[list[int]]


@dataclass(frozen=True, slots=True)
class ChangesCaptured(Event):
    """The beats that the consumer of a failover slot received, as closed ranges, and why its last read failed."""

    kind: ClassVar[str] = "changes-captured"
    trial: int
    instance: str
    ranges: list[list[int]]
    problem: str = ""


@dataclass(frozen=True, slots=True)
class PinnedWritesCounted(Event):
    """The commits that the old primary, ``node``, ``acknowledged`` at its own address, and how many are ``lost``."""

    kind: ClassVar[str] = "pinned-writes-counted"
    trial: int
    instance: str
    node: str
    acknowledged: int
    lost: int


@dataclass(frozen=True, slots=True)
class CancellingWritesCounted(Event):
    """The cancelling client's ``cancelled`` commits, its ``acknowledged`` rows, and how many rows are ``lost``."""

    kind: ClassVar[str] = "cancelling-writes-counted"
    trial: int
    instance: str
    cancelled: int
    acknowledged: int
    lost: int


@dataclass(frozen=True, slots=True)
class Journal(Event):
    """An entry of a node's journal, with its time on the host's clock. ``unit`` is the syslog identifier."""

    kind: ClassVar[str] = "journal"
    node: str
    unit: str
    message: str


@dataclass(frozen=True, slots=True)
class ClocksCompared(Event):
    """A node's clocks (``monotonic`` and ``wall``) at ``t``, accurate to ``error``; all in seconds.

    ``boot`` is the ID of its boot, as its journal has it; half the time that the answer took is the error.
    """

    kind: ClassVar[str] = "clocks-compared"
    node: str
    boot: str
    monotonic: float
    wall: float
    error: float


@dataclass(frozen=True, slots=True)
class MachineStopped(Event):
    """A machine stopped at ``t``, according to its provider.

    ``reason`` is watchdog, bmc (its own, or one that takes it for another), power-off, reset, or ended.
    ``frozen`` and ``thawed`` are when it was last frozen before, and when it went on, if it did (monotonic seconds).
    """

    kind: ClassVar[str] = "machine-stopped"
    node: str
    reason: str
    frozen: float | None = None
    thawed: float | None = None


@dataclass(frozen=True, slots=True)
class Audited(Event):
    """A node's state after the trial (``found``) and before the trial (``before``).

    ``power_log``: its machine's provider remembers when it stopped, so that no ``machine-stopped`` means no stop.
    """

    kind: ClassVar[str] = "audited"
    trial: int
    node: str
    found: NodeFacts
    before: NodeFacts
    power_log: bool = False

    def values(self) -> dict[str, Any]:
        """Return the event's values as JSON holds them, without the facts that are unknown."""
        return Event.values(self) | {"found": self.found.encoded(), "before": self.before.encoded()}


@dataclass(frozen=True, slots=True)
class AlarmsSeen(Event):
    """The active ``alarms``, and all problems of the cluster and its services (``wrong``)."""

    kind: ClassVar[str] = "alarms-seen"
    trial: int
    alarms: list[str]
    wrong: list[str]


@dataclass(frozen=True, slots=True)
class LogWaits(Event):
    """The amount of an instance's unarchived WAL on a node (``waiting_bytes``)."""

    kind: ClassVar[str] = "log-waits"
    instance: str
    node: str
    waiting_bytes: int


@dataclass(frozen=True, slots=True)
class PointRestored(Event):
    """An instance was recovered on ``node`` to the time ``at`` (seconds since the epoch), in ``seconds``.

    Of the ``rows`` that had been acknowledged by then ``missing`` weren't there; ``surplus`` are those that were
    written later, and there all the same.
    """

    kind: ClassVar[str] = "point-restored"
    instance: str
    node: str
    at: float
    rows: int
    missing: int
    surplus: int
    seconds: float


@dataclass(frozen=True, slots=True)
class CopiesLost(Event):
    """All data of an instance was lost at ``t``; commits older than ``archived_s`` must be in the archive."""

    kind: ClassVar[str] = "copies-lost"
    instance: str
    archived_s: float


@dataclass(frozen=True, slots=True)
class DatabaseMoved(Event):
    """A move of a database from ``instance`` to ``target`` ended; ``serving`` is now the active instance.

    Both had ``rows`` rows; ``differences`` names the tables that weren't equal. It was closed for ``gap_s`` seconds.
    """

    kind: ClassVar[str] = "database-moved"
    instance: str
    target: str
    serving: str
    rows: int
    differences: list[str]
    gap_s: float


@dataclass(frozen=True, slots=True)
class LoadServed(Event):
    """The numbers of the load's transactions between ``due`` and ``t``, by outcome.

    Numbers are closed ranges; the outcomes are those of ``Write``. ``waits`` has pairs: seconds, to two digits, from
    when a transaction was due to the answer, and how many waited for so long.
    """

    kind: ClassVar[str] = "load-served"
    instance: str
    due: float
    acknowledged: list[list[int]] = field(default_factory=list)
    warned: list[list[int]] = field(default_factory=list)
    refused: list[list[int]] = field(default_factory=list)
    indeterminate: list[list[int]] = field(default_factory=list)
    waits: list[list[float]] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class LoadCounted(Event):
    """The load's transactions on the primary (``node``) after the load had ended, as closed ranges."""

    kind: ClassVar[str] = "load-counted"
    trial: int
    instance: str
    node: str
    ranges: list[list[int]]


@dataclass(frozen=True, slots=True)
class TransactionsJudged(Event):
    """The result of checking the workload's transactions against their isolation level.

    ``file`` beside the history has all of them; ``model`` is what was promised. ``lost`` were acknowledged and are
    gone, ``misled`` had read what is gone; where ``keeps_all`` is false that is as promised. Each of ``anomalies``
    has its name, its ``words``, how many ``times`` it was seen, and the smallest example: ``who``, and where that is
    a circle why each is ``after`` the one before; ``more`` are left out. Of the reads ``on_standbys``, ``stale``
    ones lacked a commit that was acknowledged before they began, at most ``stale_s`` before.
    """

    kind: ClassVar[str] = "transactions-judged"
    trial: int
    instance: str
    file: str
    isolation: str
    model: str
    keeps_all: bool
    transactions: int
    lost: int
    misled: int
    anomalies: list[dict[str, Any]] = field(default_factory=list)
    problem: str = ""
    on_standbys: int = 0
    stale: int = 0
    stale_s: float = 0.0


@dataclass(frozen=True, slots=True)
class RestoreStarted(Event):
    """A restore of the node started, or the wait for its automatic rejoin."""

    kind: ClassVar[str] = "restore-started"
    trial: int
    node: str


@dataclass(frozen=True, slots=True)
class RejoinAwaited(Event):
    """The wait for a cluster that heals itself ended; ``problem`` is why it needed a command, or is empty."""

    kind: ClassVar[str] = "rejoin-awaited"
    trial: int
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Healthy(Event):
    """The cluster was healthy again."""

    kind: ClassVar[str] = "healthy"
    trial: int
    cluster: str


@dataclass(frozen=True, slots=True)
class TrialEnded(Event):
    """The trial ended; ``problem`` is the reason if the trial was aborted, and is otherwise empty.

    ``interrupted``: the campaign was cancelled during the trial.
    """

    kind: ClassVar[str] = "trial-ended"
    trial: int
    problem: str = ""
    interrupted: bool = False


@dataclass(frozen=True, slots=True)
class EvidenceKept(Event):
    """The nodes' logs of a failed trial were saved in ``folder``, beside the history."""

    kind: ClassVar[str] = "evidence-kept"
    trial: int
    folder: str


@dataclass(frozen=True, slots=True)
class RolledBack(Event):
    """The cluster could not be repaired, so it was rolled back to ``snapshot`` and restarted."""

    kind: ClassVar[str] = "rolled-back"
    trial: int
    cluster: str
    snapshot: str
