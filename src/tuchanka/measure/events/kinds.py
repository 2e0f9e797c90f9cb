"""The history: typed, append-only events, one JSON object a line (``history.jsonl``).

Every ``t`` (and ``sent``) is seconds of ``CLOCK_MONOTONIC`` of the host that measures; ``Clock`` events tie it to
wall-clock time. What judges a trial (``analysis``, ``report``) reads these events and nothing else. No event ever
holds a secret. They stand here in the order in which a trial writes them.
"""

from collections.abc import Callable
from dataclasses import dataclass, field, fields
from functools import cache
from typing import Any, ClassVar, Literal, dataclass_transform

from tuchanka.measure.events.facts import NodeFacts

Outcome = Literal["acknowledged", "warned", "refused", "indeterminate"]
WORDS = {"indeterminate": "unclear", "lost": "acknowledged, then lost"}
"""What people read, where that isn't what programs read."""
KINDS: dict[str, type[Event]] = {}
"""What a line of a history calls its event → the event; ``define_event`` fills it."""


@dataclass(frozen=True, slots=True)
class Event:
    """What every event has: when it happened."""

    kind: ClassVar[str]
    t: float

    def values(self) -> dict[str, Any]:
        """Return the event's values as JSON holds them."""
        kind: type = type(self)
        return {name: getattr(self, name) for name in _names(kind)}


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def define_event[E: Event](kind: str) -> Callable[[type[E]], type[E]]:
    """Make an event's class a frozen dataclass, and register it under ``kind``, so that histories can be parsed."""

    def define(cls: type[E]) -> type[E]:
        cls.kind = kind
        KINDS[kind] = defined = dataclass(frozen=True, slots=True)(cls)
        return defined

    return define


@cache
def _names(kind: type) -> tuple[str, ...]:
    return tuple(member.name for member in fields(kind))


@define_event("clock")
class Clock(Event):
    """The host's wall clock (``wall``, in seconds since the epoch) at the monotonic time ``t``."""

    wall: float


@define_event("run-started")
class RunStarted(Event):
    """The subject and the environment of the run. ``versions`` maps each program to its version.

    A run that was interrupted and goes on has another one. ``command`` is the command line that repeats it.
    ``helpers`` says of each helper whether it was in force; empty where that wasn't recorded.
    With ``records_completion``, the run is incomplete unless its history has ``RunCompleted``.
    """

    lab: str
    profile: str
    provider: str
    cores: int
    versions: dict[str, str] = field(default_factory=dict)
    memory_bytes: int = 0
    command: str = ""
    helpers: dict[str, bool] = field(default_factory=dict)
    records_completion: bool = False


@define_event("run-completed")
class RunCompleted(Event):
    """The run has done all its trials, or has used up its duration."""


@define_event("campaign-planned")
class CampaignPlanned(Event):
    """The campaign's parameters, and the trials derived from the parameters and the seed.

    Each of ``trials`` is number, cluster, instance, fault and target as asked for (a role or a name). ``rounds`` and
    ``duration_s`` (seconds) are null where nothing was said. ``command`` is the command line that repeats it all.
    ``load`` is what the instances had to serve meanwhile, as ``--load`` takes it; empty: nothing.
    ``workload`` are the transactions that were judged, as "kind:transactions a second:isolation"; empty: none.
    """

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


@define_event("trial-started")
class TrialStarted(Event):
    """A trial started on a healthy cluster. ``predicted`` maps each phase to its seconds, in order.

    ``instances`` maps every instance of the cluster to its nodes; ``broken`` are the machines that the target stands
    for; ``promises`` maps the checks to be made to what the topology promises (``campaign.promises``; empty: what
    every cluster promises). ``planned``: it is an operation, which prepares itself while everything is served.
    """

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


@define_event("write")
class Write(Event):
    """One write through the primary's VIP, scheduled for ``due``; ``t`` is when the outcome was known.

    ``acknowledged``: the COMMIT was answered. ``warned``: it was answered with a warning (in ``error``), as it is
    where the wait for a synchronous standby was cancelled. ``refused``: the server said no, or the statement was
    never sent. ``indeterminate``: the statement was sent and its answer never came.
    """

    instance: str
    seq: int
    due: float
    sent: float
    outcome: Outcome
    error: str = ""


@define_event("writes-served")
class WritesServed(Event):
    """All writes from ``first`` to ``last`` were acknowledged, each within ``longest_s``.

    It stands for as many ``write`` events; ``due`` is when the first was due, ``t`` when the last was answered.
    """

    instance: str
    first: int
    last: int
    due: float
    longest_s: float


@define_event("read")
class Read(Event):
    """One read through a standby VIP; ``t`` is when the answer arrived or the read timed out.

    ``ok`` is false where nothing was read. ``seq`` is the newest sequence number seen (0: none yet) and ``age`` the
    seconds between that row's writing and ``t``. ``connection`` is the number of the connection that was read from
    (each has a number of its own, and leads to one server); None where none was, or in histories
    that are older than this number.
    """

    instance: str
    vip: str
    due: float
    ok: bool
    seq: int = 0
    age: float = 0.0
    error: str = ""
    connection: int | None = None


@define_event("role-probe")
class RoleProbe(Event):
    """Whether a node accepted writes, by a direct query between ``due`` and ``t``.

    ``lsn`` is the log position in bytes that it had (a primary: written, a standby: received); None where it didn't
    say. ``closed``: it is unreachable because its kernel or server refuses connections. ``timeline`` is the timeline
    that it writes or receives, if it was asked and may tell.
    """

    instance: str
    node: str
    due: float
    role: Literal["primary", "standby", "unreachable"]
    lsn: int | None = None
    closed: bool = False
    timeline: int | None = None


@define_event("streaming")
class Streaming(Event):
    """A primary's standbys at ``due``: name → ``state/sync_state`` from pg_stat_replication."""

    instance: str
    node: str
    due: float
    standbys: dict[str, str]

    @property
    def is_synchronous(self) -> bool:
        """Whether commits wait for one of the standbys."""
        return any(state.endswith(("/sync", "/quorum")) for state in self.standbys.values())


@define_event("vip-holders")
class VipHolders(Event):
    """The nodes that answered an ARP request for a VIP, sent at ``due``; ``t`` is the last answer (or ``due``).

    ``nodes`` are the names of the nodes, or the hardware address where it is no node's. At the proxies' VIP, a node
    must have answered a ping, too.
    """

    instance: str
    vip: str
    due: float
    nodes: list[str]


@define_event("vip-announced")
class VipAnnounced(Event):
    """A node announced a VIP by gratuitous ARP."""

    instance: str
    vip: str
    node: str


@define_event("recorder-late")
class RecorderLate(Event):
    """The heartbeat process was delayed: a beat scheduled for ``due`` started at ``t``."""

    what: str
    due: float


@define_event("fault-injected")
class FaultInjected(Event):
    """The fault took effect at ``t``."""

    trial: int
    fault: str
    target: str


@define_event("fault-healed")
class FaultHealed(Event):
    """The fault was healed at ``t``."""

    trial: int
    fault: str
    target: str


@define_event("service-held")
class ServiceHeld(Event):
    """The fault was held for ``seconds``, until ``t``, because the service cannot recover before the healing."""

    trial: int
    seconds: float


@define_event("service-stable")
class ServiceStable(Event):
    """Writes and fresh reads had resumed and were stable."""

    trial: int


@define_event("commits-counted")
class CommitsCounted(Event):
    """The sequence numbers on the surviving primary, as closed ranges; ``up_to`` is the last number sent."""

    trial: int
    instance: str
    node: str
    up_to: int
    ranges: list[list[int]]


@define_event("changes-captured")
class ChangesCaptured(Event):
    """The beats that the consumer of a failover slot received, as closed ranges, and why its last read failed."""

    trial: int
    instance: str
    ranges: list[list[int]]
    problem: str = ""


@define_event("pinned-writes-counted")
class PinnedWritesCounted(Event):
    """The commits that the old primary, ``node``, ``acknowledged`` at its own address, and how many are ``lost``."""

    trial: int
    instance: str
    node: str
    acknowledged: int
    lost: int


@define_event("cancelling-writes-counted")
class CancellingWritesCounted(Event):
    """The cancelling client's ``cancelled`` commits, its ``acknowledged`` rows, and how many rows are ``lost``."""

    trial: int
    instance: str
    cancelled: int
    acknowledged: int
    lost: int


@define_event("journal")
class Journal(Event):
    """An entry of a node's journal, with its time on the host's clock. ``unit`` is the syslog identifier."""

    node: str
    unit: str
    message: str


@define_event("clocks-compared")
class ClocksCompared(Event):
    """A node's clocks (``monotonic`` and ``wall``) at ``t``, accurate to ``error``; all in seconds.

    ``boot`` is the ID of its boot, as its journal has it; half the time that the answer took is the error.
    """

    node: str
    boot: str
    monotonic: float
    wall: float
    error: float


@define_event("machine-stopped")
class MachineStopped(Event):
    """A machine stopped at ``t``, according to its provider.

    ``reason`` is watchdog, bmc (its own, or one that takes it for another), power-off, reset, or ended.
    ``frozen`` and ``thawed`` are when it was last frozen before, and when it went on, if it did (monotonic seconds).
    """

    node: str
    reason: str
    frozen: float | None = None
    thawed: float | None = None


@define_event("audited")
class Audited(Event):
    """A node's state after the trial (``found``) and before the trial (``before``).

    ``power_log``: its machine's provider remembers when it stopped, so that no ``machine-stopped`` means no stop.
    """

    trial: int
    node: str
    found: NodeFacts
    before: NodeFacts
    power_log: bool = False

    def values(self) -> dict[str, Any]:
        """Return the event's values as JSON holds them, without the facts that are unknown."""
        return Event.values(self) | {"found": self.found.encoded(), "before": self.before.encoded()}


@define_event("alarms-seen")
class AlarmsSeen(Event):
    """The active ``alarms``, and all problems of the cluster and its services (``wrong``)."""

    trial: int
    alarms: list[str]
    wrong: list[str]


@define_event("log-waits")
class LogWaits(Event):
    """The amount of an instance's unarchived WAL on a node (``waiting_bytes``)."""

    instance: str
    node: str
    waiting_bytes: int


@define_event("point-restored")
class PointRestored(Event):
    """An instance was recovered on ``node`` to the time ``at`` (seconds since the epoch), in ``seconds``.

    Of the ``rows`` that had been acknowledged by then ``missing`` weren't there; ``surplus`` are those that were
    written later, and there all the same.
    """

    instance: str
    node: str
    at: float
    rows: int
    missing: int
    surplus: int
    seconds: float


@define_event("copies-lost")
class CopiesLost(Event):
    """All data of an instance was lost at ``t``; commits older than ``archived_s`` must be in the archive."""

    instance: str
    archived_s: float


@define_event("database-moved")
class DatabaseMoved(Event):
    """A move of a database from ``instance`` to ``target`` ended; ``serving`` is now the active instance.

    Both had ``rows`` rows; ``differences`` names the tables that weren't equal. It was closed for ``gap_s`` seconds.
    """

    instance: str
    target: str
    serving: str
    rows: int
    differences: list[str]
    gap_s: float


@define_event("load-served")
class LoadServed(Event):
    """The numbers of the load's transactions between ``due`` and ``t``, by outcome.

    Numbers are closed ranges; the outcomes are those of ``Write``. ``waits`` has pairs: seconds, to two digits, from
    when a transaction was due to the answer, and how many waited for so long.
    """

    instance: str
    due: float
    acknowledged: list[list[int]] = field(default_factory=list)
    warned: list[list[int]] = field(default_factory=list)
    refused: list[list[int]] = field(default_factory=list)
    indeterminate: list[list[int]] = field(default_factory=list)
    waits: list[list[float]] = field(default_factory=list)


@define_event("load-counted")
class LoadCounted(Event):
    """The load's transactions on the primary (``node``) after the load had ended, as closed ranges."""

    trial: int
    instance: str
    node: str
    ranges: list[list[int]]


@define_event("transactions-judged")
class TransactionsJudged(Event):
    """The result of checking the workload's transactions against their isolation level.

    ``file`` beside the history has all of them; ``model`` is what was promised. ``lost`` were acknowledged and are
    gone, ``misled`` had read what is gone; where ``keeps_all`` is false that is as promised. Each of ``anomalies``
    has its name, its ``words``, how many ``times`` it was seen, and the smallest example: ``who``, and where that is
    a circle why each is ``after`` the one before; ``more`` are left out. Of the reads ``on_standbys``, ``stale``
    ones lacked a commit that was acknowledged before they began, at most ``stale_s`` before.
    """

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


@define_event("restore-started")
class RestoreStarted(Event):
    """A restore of the node started, or the wait for its automatic rejoin."""

    trial: int
    node: str


@define_event("rejoin-awaited")
class RejoinAwaited(Event):
    """The wait for a cluster that heals itself ended; ``problem`` is why it needed a command, or is empty."""

    trial: int
    problem: str = ""


@define_event("healthy")
class Healthy(Event):
    """The cluster was healthy again."""

    trial: int
    cluster: str


@define_event("trial-ended")
class TrialEnded(Event):
    """The trial ended; ``problem`` is the reason if the trial was aborted, and is otherwise empty.

    ``interrupted``: the campaign was cancelled during the trial.
    """

    trial: int
    problem: str = ""
    interrupted: bool = False


@define_event("evidence-kept")
class EvidenceKept(Event):
    """The nodes' logs of a failed trial were saved in ``folder``, beside the history."""

    trial: int
    folder: str


@define_event("rolled-back")
class RolledBack(Event):
    """The cluster could not be repaired, so it was rolled back to ``snapshot`` and restarted."""

    trial: int
    cluster: str
    snapshot: str
