"""Whether the service came back, as the heartbeat saw it. Pure; each function makes one check."""

from collections.abc import Iterable

from tuchanka.measure.analysis.checks import Judgement, judged
from tuchanka.measure.analysis.outages import HANGING_S, Outage, caused, longest_gap, outages, reads
from tuchanka.measure.analysis.roles import redundancy
from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.events.kinds import RecorderLate, RejoinAwaited, Write

# A recorder that started no test write for this long could have missed a whole outage.
BLIND_S = 1.0
END_S = 2.0
"""The recording can end during a brief stall, which shows no more than the same stall would a moment earlier."""


def blind_s(trial: TrialRecord) -> float | None:
    """Return the longest time in which no test write was started, between the fault and stable service.

    Without stable service, the period ends at the last test write. None if no fault was injected.
    """
    if trial.injected is None:
        return None
    beats = [(write.due, write.due) for write in trial.writes] + [(write.due, write.t) for write in trial.own.served]
    until = trial.stable if trial.stable is not None else max([trial.injected, *(last for _, last in beats)])
    return longest_gap(beats, trial.injected, until)


def watched(trial: TrialRecord) -> Judgement:
    """Check that the test client never paused for over ``BLIND_S``; if it did, the verdict is "not checked"."""
    blind = blind_s(trial)
    if blind is None or blind <= BLIND_S:
        return judged([], [] if trial.writes else ["no write was attempted"])
    return Judgement(
        "not checked", f"the recorder started no test write for {blind:.1f} s, so that period was not measured"
    )


def _is_brief_stall(trial: TrialRecord, outage: Outage) -> bool:
    """Say whether the trial's last outage has only unanswered writes, which were started within ``END_S``."""
    stalled = [write for write in trial.writes if write.seq >= outage.first]
    return stalled[-1].due - outage.began < END_S and all(write.outcome == "indeterminate" for write in stalled)


def writes(trial: TrialRecord) -> Judgement:
    """Check that the test writes resumed after the fault, and were still acknowledged at the end of the trial."""
    unended = [outage for outage in outages(trial.writes) if outage.over is None]
    last = caused(trial)[-1:]
    if last and last[0].over is None:
        return Judgement("violated", "writes never came back")
    unknown = [] if trial.writes else ["no write was attempted"]
    is_down = any(not _is_brief_stall(trial, outage) for outage in unended)
    return judged(["no write was acknowledged at the end"] if is_down else [], unknown)


def fresh_reads(trial: TrialRecord) -> Judgement:
    """Check that fresh reads came back through every standby VIP."""
    if not trial.reads:
        return Judgement("not checked", "nothing was read through a standby VIP", required=False)
    last = caused(trial)[-1:]
    through = reads(trial, last[0] if last else None)
    return judged(f"up-to-date reads through {summary.vip} never resumed" for summary in through if summary.lost)


def stable(trial: TrialRecord) -> Judgement:
    """Check that the service became stable after the fault; if it did not, the verdict is "not checked"."""
    return judged([], ["the service did not become stable again"] if trial.stable is None else [])


def _measure_wait(write: Write, stalls: Iterable[RecorderLate]) -> float:
    """Return how long a write waited for the cluster. A stalled recorder neither sends nor reads an answer."""
    waited_s, since = 0.0, write.sent
    for stall in sorted(stalls, key=lambda stall: stall.due):
        waited_s += max(0.0, min(stall.due, write.t) - since)
        since = max(since, stall.t)
    return waited_s + max(0.0, write.t - since)


def unhindered(trial: TrialRecord) -> Judgement:
    """Check that no write was refused, or had to wait, between the fault and its healing."""
    if trial.injected is None or not all(watched.writes for watched in trial.watched):
        return judged([], ["no write was attempted"])
    begin, end = trial.injected, trial.end if trial.healed is None else trial.healed
    harm = []
    for watched in trial.watched:
        during_fault = [write for write in watched.writes if begin <= write.due < end]
        bad = sum(1 for write in during_fault if write.outcome != "acknowledged")
        waits = (_measure_wait(write, trial.late) for write in during_fault if write.t - write.sent >= HANGING_S)
        late = [seconds for seconds in waits if seconds >= HANGING_S]
        if bad:
            harm.append(f"{bad} writes of {watched.instance} were not acknowledged")
        if late:
            harm.append(f"{len(late)} writes of {watched.instance} were late, by up to {max(late):.1f} s")
    return judged(harm)


def healthy(trial: TrialRecord) -> Judgement:
    """Check that the cluster was healthy after the repair."""
    begin = max(trial.injected or 0.0, trial.restore.t if trial.restore else 0.0)
    if any(t >= begin for t in trial.healthy):
        return Judgement("kept")
    return Judgement("violated", "the cluster did not become healthy again")


def check_unattended(trial: TrialRecord) -> Judgement:
    """Check that the cluster became healthy without a command."""
    rejoin = trial.find_first(RejoinAwaited)
    if rejoin is None:
        return Judgement("not checked", "the trial did not wait for the automatic rejoin")
    return judged([f"a command was needed: {rejoin.problem}"] if rejoin.problem else [])


def alarms(trial: TrialRecord) -> Judgement:
    """Check the trial's alarms: none missing for a problem, none false, and none still active after the repair."""
    harm: list[str] = []
    samples = trial.alarms
    for sample in samples:
        if sample.wrong and not sample.alarms:
            harm.append(f"no alarm reported that {sample.wrong[0]}")
        elif sample.alarms and not sample.wrong:
            harm.append(f"{sample.alarms[0]}, although nothing was wrong")
        elif sample.alarms and trial.restore and sample.t >= trial.restore.t:
            harm.append(f"{sample.alarms[0]} was still active after the repair: {sample.wrong[0]}")
    closed = trial.restore and any(sample.t >= trial.restore.t for sample in samples)
    return judged(harm, [] if closed else ["the alarms were not checked after the repair"])


def told(trial: TrialRecord) -> Judgement:
    """Check that a monitoring alarm was active at the last sample between the fault's injection and the repair."""
    until = trial.restore.t if trial.restore else float("inf")
    during = [sample for sample in trial.alarms if (trial.injected or 0.0) <= sample.t < until]
    if not during:
        return Judgement("not checked", "the alarms were not checked during the fault")
    return Judgement("kept") if during[-1].alarms else Judgement("violated", "no alarm was active during the fault")


def redundant(trial: TrialRecord) -> Judgement:
    """Check that at the end every standby of every instance streams."""
    harm, unknown = [], []
    for watched in trial.watched:
        standbys = None if trial.injected is None else redundancy(watched, trial.injected)
        if standbys is None:
            unknown.append(f"no primary of {watched.instance} was asked for its standbys")
        else:
            harm += [f"{watched.instance} on {node} did not stream at the end" for node in standbys.missing]
    return judged(harm, unknown)
