"""Every check of a trial: its name, what any cluster promises, and the function that makes it. Pure.

*Reads in order* holds only within one connection, because a VIP can move to a standby that has replayed less.
*Daemons* and *bystanders* do not apply if quorum decides which side of a faulty link is fenced. *Reads* is not
required if nothing was read through a standby VIP.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Literal

from tuchanka.measure.analysis.checks import CheckResult, Judgement, audit, drill, habits, safety, service
from tuchanka.measure.analysis.trial_record import TrialRecord


@dataclass(frozen=True, slots=True)
class Examiner:
    """One check. ``always``: every cluster promises it; otherwise it is made where the trial's promises name it.

    ``about`` says what it judges: every instance of the trial's cluster, or the trial's own instance alone.
    Of a trial that names no promises, only what is ``always`` promised is checked.
    """

    name: str
    promise: str
    examine: Callable[[TrialRecord], Judgement]
    always: bool = True
    about: Literal["cluster", "instance"] = "cluster"


_optional = partial(Examiner, always=False)
_of_instance = partial(_optional, about="instance")
EXAMINERS: tuple[Examiner, ...] = (
    Examiner("stable", "the service stays available after the recovery", service.stable),
    Examiner("recorder", "the heartbeat was recorded without gaps", service.watched),
    Examiner("writes", "writes resume and keep succeeding", service.writes),
    Examiner("reads", "fresh reads resume through every standby VIP", service.fresh_reads),
    Examiner("one primary", "no two nodes accept writes at once", safety.one_primary),
    Examiner("margin", "the old primary stops before the new primary starts", safety.margin),
    Examiner("fencing", "a node that counts as fenced has stopped", safety.fenced_has_stopped),
    Examiner("bystanders", "only nodes that the fault hit are stopped", safety.bystanders),
    Examiner("VIPs", "no VIP is on two nodes", safety.vips),
    _of_instance("commits", "no acknowledged commit is lost", safety.commits_kept),
    _of_instance("one history", "no two nodes acknowledge different histories", safety.one_history),
    _of_instance(
        "retries", "a client that cancels slow commits and retries them safely loses none", safety.check_retries
    ),
    _of_instance(
        "changes", "the consumer of a failover slot receives every row, and no row that is lost", safety.check_changes
    ),
    Examiner("commits in place", "no acknowledged commit is lost if the primary does not move", safety.kept_in_place),
    Examiner("refused commits", "no refused write is committed", safety.refused_is_gone),
    _optional("transactions", "transactions satisfy their isolation level", safety.isolated),
    _of_instance("reads stay", "no row that a client has read is lost", safety.reads_stay),
    _optional("reads in order", "reads on one connection never return older data", safety.reads_in_order),
    Examiner("most advanced", "the promoted standby has at least as much WAL as any other", safety.most_advanced),
    Examiner("rows", "every server has the same rows", audit.rows),
    Examiner("checksums", "no page has a wrong checksum", audit.checksums),
    _of_instance(habits.INVARIANTS, "the invariant of each habit of the load holds", habits.check_invariants),
    _of_instance(
        habits.AMCHECK, "pg_amcheck finds no corruption in the load's databases on any copy", habits.check_amcheck
    ),
    Examiner("timelines", "all servers are on the primary's timeline, a descendant of the last", audit.timelines),
    Examiner("redundancy", "every standby streams again", service.redundant),
    Examiner("replication", "every standby has replayed the primary's WAL", audit.replication),
    Examiner("healthy", "the cluster is healthy after the repair", service.healthy),
    _optional("unattended", "the cluster becomes healthy without a command", service.check_unattended),
    Examiner("fail counts", "no fail count remains", audit.fail_counts),
    Examiner("constraints", "no constraint or setting is left behind", audit.settings),
    Examiner("scores", "the promotion scores match the roles", audit.scores),
    Examiner("crashes", "no program crashed or left a core dump", audit.crashes),
    Examiner("daemons", "no daemon was restarted on a node that the fault did not hit", audit.daemons),
    Examiner("quorum", "every node sees every vote", audit.quorum),
    Examiner("watchdog", "every watchdog is armed", audit.watchdog),
    _optional("alarms", "an alarm is active exactly when there is a problem", service.alarms),
    _optional("told", "an alarm is active while the fault lasts", service.told),
    _optional("unhindered", "no write is refused or delayed while the fault lasts", service.unhindered),
    _optional("waiting log", "unarchived WAL stays below its limit", audit.waiting_log),
    _optional("archive", "the archive is complete, or its gap is recorded", audit.archive),
    _optional("point in time", "point-in-time recovery returns exactly the expected rows", safety.point_in_time),
    _optional("lost log", "only commits that were not yet due for archiving are lost", safety.lost_log),
    _optional("move", "a moved database arrives complete", safety.move_arrived),
    _optional("move taken back", "a cutover that exceeds its budget is cancelled", safety.move_taken_back),
    _of_instance(drill.APPLICATION, "the application recovers", drill.application_recovers),
    _of_instance(drill.HANGS, "no connection keeps waiting", drill.check_hangs),
    _of_instance(drill.TRAFFIC, "the application uses the database", drill.check_traffic),
    _of_instance(drill.SESSIONS, "channels and locks are restored", drill.check_sessions),
    _of_instance(drill.LAG, "a lagging standby fails no attempt", drill.check_lag),
    _of_instance(drill.KEYS, "each acknowledged key is stored once", drill.check_keys),
    _of_instance(drill.RTO, "no outage exceeds the RTO", drill.outage_within_objective),
    _of_instance(drill.RPO, "no loss exceeds the RPO", drill.loss_within_objective),
)

NO_END = "the end was not recorded"
PROVEN_AT_ONCE = frozenset(
    {"one primary", "VIPs", "bystanders", "unhindered", "transactions", "reads stay", "reads in order", "one history"}
    | {"commits", "commits in place", "refused commits", "retries", "checksums", drill.KEYS, drill.RPO}
)
"""The checks whose violation no later event can refute. All other judgements need the whole trial."""


def examine(trial: TrialRecord, examiners: Sequence[Examiner] = EXAMINERS) -> tuple[CheckResult, ...]:
    """Return the results of the checks that a trial promises, or of the default checks if it promises none.

    All are "not checked" if no fault was injected, and so is a check that this version lacks. Of an incomplete
    trial, only a proven violation counts: what its history lacks may still have happened.
    """
    promised = trial.started.promises
    # A measurement has one verdict on the transactions of all its trials, in the last of them.
    named = {*promised, "transactions"} if trial.transactions else set(promised)
    named |= drill.select_checks(trial)
    chosen = [item for item in examiners if (item.name in named if promised else item.always)]
    nothing = Judgement("not checked", "no fault was injected")
    judgements = {item.name: item.examine(trial) if trial.injected is not None else nothing for item in chosen}
    words = {item.name: item.promise for item in chosen} | promised
    unknown = Judgement("not checked", "this version has no such check")
    results = judgements | {name: unknown for name in promised if name not in judgements}
    if not trial.is_complete:
        proven = {name for name, item in results.items() if item.outcome == "violated"} & PROVEN_AT_ONCE
        results |= dict.fromkeys(results.keys() - proven, Judgement("not checked", NO_END, required=False))
    return tuple(
        CheckResult(name, words[name], item.outcome, item.detail, item.required) for name, item in results.items()
    )
