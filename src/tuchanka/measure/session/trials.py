"""A measurement as trials, the way a campaign records them: so its reports, checks and exports serve here, too."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from tuchanka.measure.events.drill import ApplicationTimedOut
from tuchanka.measure.events.kinds import (
    CommitsCounted,
    Event,
    FaultHealed,
    FaultInjected,
    RunCompleted,
    ServiceStable,
    TrialEnded,
    TrialStarted,
)

WATCHED, OUTAGE = "watch", "outage"
PROMISES = {
    "writes": "writes resume and keep succeeding",
    "commits": "no acknowledged commit is lost",
    "refused commits": "no refused write is committed",
}
OF_NODES = {"one primary": "no two nodes accept writes at once"}
OF_READS = {"reads": "fresh reads resume", "reads stay": "no row that a client has read is lost"}
NO_LOSS = {"commits", "reads stay"}


@dataclass
class Trials:
    """Splits the time into trials without a gap, so that each beat belongs to one: an outage ends a trial.

    ``fault`` is what an outage is called, empty if the user gave no name. With ``may_lose``, a lost commit fails a
    trial only if the loss exceeds the RPO. ``number``, ``began`` and ``is_hit`` describe the current trial;
    it ``is_interrupted`` if the user has cut it short.
    """

    name: str
    fault: str
    nodes: Sequence[str]
    reads: bool
    keep: Callable[[Event], None]
    writes: bool = True
    may_lose: bool = False
    ended: list[int] = field(default_factory=list)
    number: int = 0
    began: float = 0.0
    _target: str = ""
    _called: str = WATCHED
    is_hit: bool = False
    is_interrupted: bool = False

    def begin(self, t: float, target: str) -> None:
        """Begin the next trial, a period with at most one outage, at the time ``t``; ``target`` is the primary."""
        self.number, self.began, self._target, self.is_hit = self.number + 1, t, target, False
        self._start(WATCHED)

    def hit(self, t: float, target: str, fault: str = "") -> None:
        """Record that a fault or an outage struck the primary ``target`` at ``t``; only a trial's first counts."""
        if not self.is_hit:
            self.is_hit, self._target = True, target
            self._called = fault or self.fault or OUTAGE
            self._start(self._called)
            self.keep(FaultInjected(t, self.number, self._called, self._target))

    def stable(self, t: float) -> None:
        """Record that the service has been stable again since the time ``t``."""
        self.keep(ServiceStable(t, self.number))

    def application_timed_out(self, t: float) -> None:
        """Record that the wait for the recovery of the user's application has timed out at ``t``."""
        self.keep(ApplicationTimedOut(t, self.number))

    def healed(self, t: float) -> None:
        """Record that the trial's fault was undone at the time ``t``."""
        self.keep(FaultHealed(t, self.number, self._called, self._target))

    def counted(self, t: float, up_to: int, ranges: list[list[int]]) -> None:
        """Record the ``ranges`` of test write numbers that the primary has at ``t``, of those up to ``up_to``."""
        self.keep(CommitsCounted(t, self.number, self.name, self._target, up_to, ranges))

    def end(self, t: float, problem: str = "") -> None:
        """Record the trial's end at ``t``, with any ``problem``; one without a fault counts as an observation."""
        if not self.is_hit:
            self.keep(FaultInjected(self.began, self.number, WATCHED, self._target))
            self.stable(t)
        self.ended.append(self.number)
        self.keep(TrialEnded(t, self.number, problem, self.is_interrupted))

    def last_count(self, t: float, up_to: int, ranges: list[list[int]]) -> None:
        """Record the final ``ranges`` of stored test write numbers, out of those up to ``up_to``, for each trial."""
        for number in self.ended:
            self.keep(CommitsCounted(t, number, self.name, self._target, up_to, ranges))

    def complete(self, t: float) -> None:
        """Record that the measurement is complete, unless it was interrupted."""
        if not self.is_interrupted:
            self.keep(RunCompleted(t))

    def _start(self, fault: str) -> None:
        """Record the start of the current trial, with the name ``fault`` and the guarantees that it is judged by."""
        # Where a number is started twice, the later one counts.
        promises = PROMISES | (OF_READS if self.reads else {}) if self.writes else {"reads": "reads come back"}
        promises |= OF_NODES if self.nodes else {}
        if self.may_lose:
            promises = {name: text for name, text in promises.items() if name not in NO_LOSS}
        instances = {self.name: list(self.nodes)}
        self.keep(
            TrialStarted(
                self.began,
                trial=self.number,
                cluster=self.name,
                instance=self.name,
                fault=fault,
                target=self._target,
                target_role="primary",
                instances=instances,
                promises=promises,
                planned=True,
            )
        )
