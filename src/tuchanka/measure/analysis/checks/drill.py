"""Whether the user's application recovered, and whether the user's objectives were met. Pure; one check each."""

from tuchanka.measure.analysis.application import application_figures
from tuchanka.measure.analysis.checks import Judgement, judged
from tuchanka.measure.analysis.objectives import Objectives, measure_recovery
from tuchanka.measure.analysis.trial_record import TrialRecord

APPLICATION, RTO, RPO = "application", "RTO", "RPO"


def select_checks(trial: TrialRecord) -> set[str]:
    """Return the names of the checks that the user asked for."""
    objectives = Objectives.of(trial.drill)
    wanted = {
        APPLICATION: bool(trial.drill and trial.drill.application),
        RTO: objectives.max_outage_s is not None,
        RPO: objectives.limits_loss,
    }
    return {name for name, is_wanted in wanted.items() if is_wanted}


def application_recovers(trial: TrialRecord) -> Judgement:
    """Check that the application worked again after every outage."""
    figures = application_figures(trial)
    if figures is None:
        return judged([], ["no application was run"])
    if figures.recovered:
        return Judgement("kept")
    return Judgement("violated", f"the application never {'came back' if figures.started else 'succeeded'}")


def outage_within_objective(trial: TrialRecord) -> Judgement:
    """Check that no outage of the database or the application was longer than the RTO."""
    objectives, recovery = Objectives.of(trial.drill), measure_recovery(trial)
    limit = f"the RTO of {objectives.max_outage_s or 0:g} s"
    whose = "the write outage" if recovery.outage_s == recovery.database_s else "the application's outage"
    if recovery.outage_s is None:
        return Judgement("violated", f"{limit} was missed: {whose} did not end")
    if not objectives.allows_outage(recovery.outage_s):
        return Judgement("violated", f"{limit} was missed: {whose} lasted {recovery.outage_s:.2f} s")
    return Judgement("kept", f"{recovery.outage_s:.2f} s, within {limit}")


def loss_within_objective(trial: TrialRecord) -> Judgement:
    """Check that no more acknowledged commits were lost than the RPO allows."""
    objectives, recovery = Objectives.of(trial.drill), measure_recovery(trial)
    if recovery.lost is None or recovery.lost_s is None:
        return judged([], ["the commits were never counted, so the RPO could not be checked"])
    limit, loss = f"the RPO of {describe_rpo(objectives)}", f"{_commits(recovery.lost)} ({recovery.lost_s:.1f} s)"
    if not objectives.allows_loss(recovery.lost, recovery.lost_s):
        return Judgement("violated", f"{limit} was missed: {loss} lost")
    return Judgement("kept", f"{loss} lost, within {limit}")


def describe_rpo(objectives: Objectives) -> str:
    """Return the RPO with its unit."""
    return _commits(objectives.max_lost or 0) if objectives.max_lost_s is None else f"{objectives.max_lost_s:g} s"


def _commits(number: int) -> str:
    return f"{number:,} commit{'' if number == 1 else 's'}"
