"""The recovery objectives of a drill, RTO and RPO, and what a trial achieved. Pure."""

from dataclasses import dataclass

from tuchanka.measure.analysis.application import application_figures
from tuchanka.measure.analysis.outages import away, caused, count_from, outages, service_beats
from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.events.drill import DrillStarted, identify_operator


@dataclass(frozen=True, slots=True)
class Objectives:
    """The longest outage (RTO) and the greatest loss (RPO, in commits or seconds) that a trial may have."""

    max_outage_s: float | None = None
    max_lost: int | None = None
    max_lost_s: float | None = None

    @classmethod
    def of(cls, drill: DrillStarted | None) -> Objectives:
        """Return the RTO and RPO that a drill recorded at its start; without a drill, objectives with no limits."""
        return cls(drill.max_outage_s, drill.max_lost, drill.max_lost_s) if drill else cls()

    @property
    def limits_loss(self) -> bool:
        """Whether there is an RPO."""
        return self.max_lost is not None or self.max_lost_s is not None

    def allows_outage(self, seconds: float | None) -> bool:
        """Whether an outage meets the RTO; None is an outage that never ended."""
        return seconds is not None and (self.max_outage_s is None or seconds <= self.max_outage_s)

    def allows_loss(self, commits: int, seconds: float) -> bool:
        """Whether a loss meets the RPO. Times are compared to the millisecond."""
        few = self.max_lost is None or commits <= self.max_lost
        return few and (self.max_lost_s is None or round(seconds, 3) <= self.max_lost_s)

    def to_event(
        self, t: float, application: str = "", note: str = "", *, is_simulated: bool = False
    ) -> DrillStarted:
        """Return the event that starts a drill at the time ``t``, with these objectives and who runs it where."""
        user, host = identify_operator()
        limits = (self.max_outage_s, self.max_lost, self.max_lost_s)
        return DrillStarted(t, user, host, application, *limits, note, is_simulated)


@dataclass(frozen=True, slots=True)
class Recovery:
    """What a trial achieved: the longest outage of the database, and of the database or the application; the loss.

    An outage is 0 if there was none, and None if it never ended. The loss is None if the commits weren't counted.
    """

    database_s: float | None
    outage_s: float | None
    lost: int | None
    lost_s: float | None


def measure_recovery(trial: TrialRecord) -> Recovery:
    """Return the longest outage and the lost commits of a trial, to compare with the RTO and the RPO."""
    database_s = _longest_outage(trial)
    application = application_figures(trial)
    application_s = application.outage_s if application else 0.0
    return Recovery(
        database_s=database_s,
        outage_s=None if database_s is None or application_s is None else max(database_s, application_s),
        lost=sum(loss.commits for loss in trial.losses) if trial.losses else None,
        lost_s=sum(loss.seconds for loss in trial.losses) if trial.losses else None,
    )


def _longest_outage(trial: TrialRecord) -> float | None:
    """Return a trial's longest write outage in s, or None if one never ended; a fault's outages count as one."""
    every = outages(service_beats(trial))
    lengths = [outage.over - outage.began for outage in every if outage.over is not None]
    if len(lengths) < len(every):
        return None
    of_fault = caused(trial)
    _, over = away(trial, of_fault)
    if over is not None and not trial.started.planned:
        lengths.append(over - count_from(trial, of_fault[0].began))
    return max(lengths, default=0.0)
