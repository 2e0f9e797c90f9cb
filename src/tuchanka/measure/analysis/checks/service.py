"""Whether the service came back, as the heartbeat saw it. Pure; each function makes one check."""

from collections.abc import Iterable

from tuchanka.measure.analysis.checks import Judgement, judged
from tuchanka.measure.analysis.outages import HANGING_S, caused, longest_gap, outages, reads
from tuchanka.measure.analysis.roles import redundancy
from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.events.kinds import RecorderLate, RejoinAwaited, Write

# A recorder that started no test write for this long could have missed a whole outage.
BLIND_S = 1.0


def blind_s(trial: TrialRecord) -> float | None:
    """Return the longest time without a beat between injection and stable service (or the last beat)."""
    if trial.injected is None:
        return None
    beats = [(one.due, one.due) for one in trial.writes] + [(one.due, one.t) for one in trial.own.served]
    until = trial.stable if trial.stable is not None else max([trial.injected, *(last for _, last in beats)])
    return longest_gap(beats, trial.injected, until)


def watched(trial: TrialRecord) -> Judgement:
    """Check that the recorder recorded all the time."""
    blind = blind_s(trial)
    if blind is None or blind <= BLIND_S:
        return judged([], [] if trial.writes else ["no write was attempted"])
    return Judgement(
        "not checked", f"the recorder started no test write for {blind:.1f} s, so that period was not measured"
    )


def writes(trial: TrialRecord) -> Judgement:
    """Check that writes came back, and were there at the end."""
    away = [one for one in outages(trial.writes) if one.over is None]
    last = caused(trial)[-1:]
    if last and last[0].over is None:
        return Judgement("violated", "writes never came back")
    unknown = [] if trial.writes else ["no write was attempted"]
    return judged(["no write was acknowledged at the end"] if away else [], unknown)


def fresh_reads(trial: TrialRecord) -> Judgement:
    """Check that fresh reads came back through every standby VIP."""
    if not trial.reads:
        return Judgement("not checked", "nothing was read through a standby VIP", required=False)
    last = caused(trial)[-1:]
    through = reads(trial, last[0] if last else None)
    return judged(f"up-to-date reads through {one.vip} never resumed" for one in through if one.lost)


def stable(trial: TrialRecord) -> Judgement:
    """Check that the service stayed back for a while."""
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
    if trial.injected is None or not all(one.writes for one in trial.watched):
        return judged([], ["no write was attempted"])
    begin, end = trial.injected, trial.end if trial.healed is None else trial.healed
    harm = []
    for one in trial.watched:
        ours = [write for write in one.writes if begin <= write.due < end]
        bad = sum(1 for write in ours if write.outcome != "acknowledged")
        waits = (_measure_wait(write, trial.late) for write in ours if write.t - write.sent >= HANGING_S)
        late = [seconds for seconds in waits if seconds >= HANGING_S]
        if bad:
            harm.append(f"{bad} writes of {one.instance} were not acknowledged")
        if late:
            harm.append(f"{len(late)} writes of {one.instance} were late, by up to {max(late):.1f} s")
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
    """Find problems without an alarm, false alarms, and alarms that stay on after the repair."""
    harm: list[str] = []
    seen = trial.alarms
    for one in seen:
        if one.wrong and not one.alarms:
            harm.append(f"no alarm reported that {one.wrong[0]}")
        elif one.alarms and not one.wrong:
            harm.append(f"{one.alarms[0]}, although nothing was wrong")
        elif one.alarms and trial.restore and one.t >= trial.restore.t:
            harm.append(f"{one.alarms[0]} was still active after the repair: {one.wrong[0]}")
    closed = trial.restore and any(one.t >= trial.restore.t for one in seen)
    return judged(harm, [] if closed else ["the alarms were not checked after the repair"])


def told(trial: TrialRecord) -> Judgement:
    """Check that an alarm was on before the fault was taken back."""
    until = trial.restore.t if trial.restore else float("inf")
    during = [one for one in trial.alarms if (trial.injected or 0.0) <= one.t < until]
    if not during:
        return Judgement("not checked", "the alarms were not checked during the fault")
    return Judgement("kept") if during[-1].alarms else Judgement("violated", "no alarm was active during the fault")


def redundant(trial: TrialRecord) -> Judgement:
    """Check that at the end every standby of every instance streams."""
    harm, unknown = [], []
    for one in trial.watched:
        found = None if trial.injected is None else redundancy(one, trial.injected)
        if found is None:
            unknown.append(f"no primary of {one.instance} was asked for its standbys")
        else:
            harm += [f"{one.instance} on {node} did not stream at the end" for node in found.missing]
    return judged(harm, unknown)
