"""Whether the user's application recovered, and whether the user's objectives were met. Pure; one check each."""

from tuchanka.measure.analysis.application import application_figures
from tuchanka.measure.analysis.checks import Judgement, judged
from tuchanka.measure.analysis.objectives import Objectives, measure_recovery
from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.events.drill import NOT_TESTED

APPLICATION, RTO, RPO = "application", "RTO", "RPO"
TRAFFIC, HANGS, SESSIONS, LAG, KEYS = "traffic", "hangs", "sessions", "lag", "keys"


def select_checks(trial: TrialRecord) -> set[str]:
    """Return the names of the checks that the user asked for."""
    objectives = Objectives.of(trial.drill)
    has_application, seen = bool(trial.drill and trial.drill.application), trial.connections
    wanted = {
        APPLICATION: has_application,
        TRAFFIC: seen is not None,
        HANGS: seen is not None,
        SESSIONS: seen is not None and has_application,  # a command may have finished the work that needed them
        LAG: seen is not None and has_application and not seen.failed_over,
        KEYS: trial.keys is not None,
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
    if trial.connections and (moment := trial.connections.fatal_strike):
        return Judgement("violated", f"the application never came back after a connection broke {moment}")
    return Judgement("violated", f"the application never {'came back' if figures.started else 'succeeded'}")


def check_traffic(trial: TrialRecord) -> Judgement:
    """Check that the application used the database after the fault; no fault is injected before it has connected."""
    if trial.connections and trial.connections.statements:
        return Judgement("kept", f"{trial.connections.statements:,} statements after the fault")
    has_failed = trial.application_timed_out or bool(trial.ended and trial.ended.problem)
    what = "the application completed no statement on the primary after the fault"
    return Judgement("violated", what if has_failed else f"{NOT_TESTED}: {what}")


def check_hangs(trial: TrialRecord) -> Judgement:
    """Check that no connection still waited for the dead primary at the end."""
    if not trial.connections or not (waiting := trial.connections.waiting):
        return Judgement("kept")
    who = "a connection still waits" if len(waiting) == 1 else f"{len(waiting)} connections still wait"
    return Judgement("violated", f"{who} for the dead primary, in: {' | '.join([*dict.fromkeys(waiting)][:3])}")


def check_sessions(trial: TrialRecord) -> Judgement:
    """Check that the application restored its LISTEN channels and advisory locks."""
    if not trial.connections or not (missing := trial.connections.missing):
        return Judgement("kept")
    more = f" and {len(missing) - 5} more" if len(missing) > 5 else ""
    return Judgement("violated", f"the application did not restore {', '.join(missing[:5])}{more}")


def check_lag(trial: TrialRecord) -> Judgement:
    """Check that no attempt failed because the standby lagged: both servers were available all the time."""
    for attempt in trial.attempts:
        if attempt.outcome == "failed" and attempt.t >= (trial.injected or 0.0):
            return Judgement("violated", f"an attempt failed while the standby lagged: {attempt.error}")
    return Judgement("kept")


def check_keys(trial: TrialRecord) -> Judgement:
    """Check that no key is stored twice, and that no more keys are lost than the fault and the RPO allow."""
    keys = trial.keys
    if keys is None or not keys.acknowledged:
        return judged([], ["the application printed no line 'ok KEY', so its data could not be checked"])
    lost = f"{keys.lost:,} of {keys.acknowledged:,} acknowledged keys lost"
    may_lose = "commits" not in trial.started.promises
    problems = []
    if keys.lost and not (may_lose and Objectives.of(trial.drill).allows_loss(keys.lost, keys.lost_s)):
        problems.append(f"{lost}, such as {', '.join(keys.lost_examples)}")
    if keys.duplicated:
        number = "1 key" if keys.duplicated == 1 else f"{keys.duplicated:,} keys"
        problems.append(f"{number} stored more than once, such as {', '.join(keys.duplicated_examples)}")
    if problems:
        return Judgement("violated", "; ".join(problems))
    if keys.lost:
        return Judgement("kept", f"{lost}, which this trial allows")
    return Judgement("kept", f"all {keys.acknowledged:,} acknowledged keys stored once")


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
