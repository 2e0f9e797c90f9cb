"""When writes and fresh reads were away, and when they came back. Pure."""

import math
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from itertools import groupby, pairwise

from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.events.kinds import Read, Write

# A read that is older than this shows a standby that doesn't follow: beats come ten times a second.
FRESH_S = 1.0
# Who has waited for this long has not been refused; who is refused hears of it in milliseconds.
HANGING_S = 0.5
# Clients that were served for this long after a fault have noticed it late.
LATE_S = 1.0
PRIMARY = "primary"
"""Where a measurement that may not write sends its beats; they are recorded as reads."""


@dataclass(frozen=True, slots=True)
class Outage:
    """A maximal run of consecutive beats (in order of ``seq``) none of which was acknowledged without a warning.

    ``began`` is when its first beat was due; ``known`` when the outcome of the last of its beats was known; ``over``
    when the first acknowledged write after it was answered, ``first_seq`` that write's number (both None: never).
    """

    first: int
    last: int
    began: float
    known: float
    over: float | None
    first_seq: int | None


@dataclass(frozen=True, slots=True)
class Waits:
    """What clients met while writes were away: seconds in which they were refused at once, or left waiting."""

    refused_s: float
    hanging_s: float


@dataclass(frozen=True, slots=True)
class Reads:
    """Reads through one standby VIP after the injection.

    ``back`` is the time of the first good read after the last that wasn't (None: none was bad, or none was good any
    more; ``lost`` tells the two apart). ``oldest_s`` is the oldest age that a read answered with, ``away_s`` the
    longest time without a good one (None: it did not end).
    """

    vip: str
    failed: int
    stale: int
    oldest_s: float
    back: float | None
    lost: bool
    away_s: float | None


def outages(writes: tuple[Write, ...]) -> tuple[Outage, ...]:
    """Return every outage of ``writes``, which are in order of ``seq``."""
    found = []
    runs = [(good, list(run)) for good, run in groupby(writes, key=lambda one: one.outcome == "acknowledged")]
    for index, (good, run) in enumerate(runs):
        if good:
            continue
        # Beats overlap: a later beat's answer may come first. The outage is over with the first answer of any of
        # the beats up to the next outage.
        after = min(runs[index + 1][1], key=lambda one: one.t) if index + 1 < len(runs) else None
        found.append(
            Outage(
                first=run[0].seq,
                last=run[-1].seq,
                began=run[0].due,
                known=max(one.t for one in run),
                over=after.t if after else None,
                first_seq=after.seq if after else None,
            )
        )
    return tuple(found)


def service_beats(trial: TrialRecord) -> tuple[Write, ...]:
    """Return the beats that show the outages: the writes, or the queries for a primary if nothing may be written."""
    if trial.writes:
        return trial.writes
    queries = (read for read in trial.reads if read.vip == PRIMARY)
    return tuple(as_write(read, seq) for seq, read in enumerate(queries, 1))


def as_write(read: Read, seq: int) -> Write:
    """Return a query for a primary as the write that it stands for."""
    return Write(read.t, read.instance, seq, read.due, read.due, "acknowledged" if read.ok else "refused", read.error)


def count_from(trial: TrialRecord, began: float) -> float:
    """Return when an outage starts to count: at the fault if the outage began with it, else at its first failure."""
    if trial.started.planned or trial.injected is None or abs(began - trial.injected) >= LATE_S:
        return began
    return trial.injected


def caused(trial: TrialRecord) -> tuple[Outage, ...]:
    """Return the outages of the trial between injection and stable service.

    A beat that was under way when the fault struck was due before it: what counts is that an outage's last outcome
    came after the injection, and that it began before the service was stable (or the trial's end where it never
    was). One that was over before the injection is not the fault's, however late the last of its beats was given up.
    """
    injected = trial.injected
    if injected is None:
        return ()
    until = trial.end if trial.stable is None else trial.stable
    return tuple(
        one
        for one in outages(trial.writes)
        if one.known >= injected and one.began <= until and (one.over is None or one.over >= injected)
    )


def away(trial: TrialRecord, ours: tuple[Outage, ...]) -> tuple[float | None, float | None]:
    """Return since when and until when writes were away, of the outages that the trial caused.

    A fault counts from when it took effect to the end of its last outage. An operation prepares itself while
    everything is served, and may come by several nodes: of its outages the longest counts, from its first beat on.
    """
    if not ours or not trial.started.planned:
        return trial.injected, ours[-1].over if ours else None
    longest = max(ours, key=lambda one: math.inf if one.over is None else one.over - one.began)
    return longest.began, longest.over


def waits(writes: tuple[Write, ...], away: tuple[Outage, ...]) -> Waits:
    """Return what clients met in the outages: each failed beat stands for the time until the next one was due."""
    refused = hanging = 0.0
    for write, following in pairwise(writes):
        if any(one.first <= write.seq <= one.last for one in away):
            if write.t - write.due >= HANGING_S:
                hanging += following.due - write.due
            elif write.outcome != "warned":  # that was an answer, and no refusal
                refused += following.due - write.due
    return Waits(refused, hanging)


def reads(trial: TrialRecord, after: Outage | None) -> tuple[Reads, ...]:
    """Return how the reads through each standby VIP fared between injection and stable service.

    A read is good where it answered, showed a row at most ``FRESH_S`` old and, once writes had been away (``after``,
    the last outage), one at least as new as the first write after that.
    """
    injected = trial.injected
    if injected is None:
        return ()
    until = trial.end if trial.stable is None else trial.stable
    # A read that was under way when the fault struck was due before it.
    ours = [one for one in trial.reads if one.t >= injected and one.due <= until]
    return tuple(_through(vip, own, after) for vip, own in _by_vip(trial, ours).items())


def later_reads(trial: TrialRecord) -> tuple[Reads, ...]:
    """Return how the reads through each standby VIP fared during the repair: after the service was stable.

    A read is good where it answered and showed a row at most ``FRESH_S`` old.
    """
    if trial.stable is None:
        return ()
    ours = [one for one in trial.reads if one.due > trial.stable]
    return tuple(_through(vip, own, None) for vip, own in _by_vip(trial, ours).items() if own)


def _by_vip(trial: TrialRecord, ours: list[Read]) -> dict[str, list[Read]]:
    grouped: dict[str, list[Read]] = defaultdict(list)
    for one in ours:
        grouped[one.vip].append(one)
    return {vip: grouped[vip] for vip in trial.vips}


def is_fresh(read: Read) -> bool:
    """Say whether a read was answered with a row that is at most ``FRESH_S`` old."""
    return read.ok and read.age <= FRESH_S


def went_back(before: Read | None, read: Read) -> bool:
    """Whether a read shows less than the answer before it; one that was under way when that came may."""
    return before is not None and read.seq < before.seq and read.due >= before.t


def is_good(read: Read, after: Outage | None) -> bool:
    """Whether a read is fresh, see ``reads``; where the outage never ended, nothing is fresh after its begin."""
    if not is_fresh(read):
        return False
    if after is None or read.due < after.began:
        return True
    return after.first_seq is not None and read.seq >= after.first_seq


def _through(vip: str, ours: list[Read], after: Outage | None) -> Reads:
    bad = [index for index, one in enumerate(ours) if not is_good(one, after)]
    good_after = ours[bad[-1] + 1 :] if bad else ours
    return Reads(
        vip=vip,
        failed=sum(1 for one in ours if not one.ok),
        stale=sum(1 for one in ours if one.ok and not is_good(one, after)),
        oldest_s=max((one.age for one in ours if one.ok), default=0.0),
        back=min(one.t for one in good_after) if bad and good_after else None,
        lost=not good_after,
        away_s=longest_without(ours, lambda one: is_good(one, after)),
    )


def longest_without(ours: list[Read], good: Callable[[Read], bool]) -> float | None:
    """Return the longest time, in seconds, from a read that wasn't good to the next that was; None if there was none.

    The reads are in order of ``due``.
    """
    longest, began = 0.0, None
    for one in ours:
        if not good(one) and began is None:
            began = one.due
        elif good(one) and began is not None:
            longest, began = max(longest, one.t - began), None
    return longest if began is None else None


def longest_gap(beats: list[tuple[float, float]], begin: float, end: float) -> float:
    """Return the longest time between ``begin`` and ``end`` without a beat: there the recorder was blind.

    ``beats`` are the periods in which beats were sent; a single beat is a moment.
    """
    longest, seen = 0.0, begin
    for first, last in sorted(beats):
        if first < end and last > begin:
            longest, seen = max(longest, first - seen), max(seen, last)
    return max(longest, end - seen)
