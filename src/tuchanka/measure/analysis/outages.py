"""When writes and fresh reads were away, and when they came back. Pure."""

import math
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
    """Return each run of consecutive test writes that were not acknowledged; ``writes`` are ordered by ``seq``."""
    result = []
    runs = [(good, list(run)) for good, run in groupby(writes, key=lambda one: one.outcome == "acknowledged")]
    for index, (good, run) in enumerate(runs):
        if good:
            continue
        # Beats overlap: a later beat's answer may come first. The outage is over with the first answer of any of
        # the beats up to the next outage.
        after = min(runs[index + 1][1], key=lambda one: one.t) if index + 1 < len(runs) else None
        result.append(
            Outage(
                first=run[0].seq,
                last=run[-1].seq,
                began=run[0].due,
                known=max(one.t for one in run),
                over=after.t if after else None,
                first_seq=after.seq if after else None,
            )
        )
    return tuple(result)


def service_beats(trial: TrialRecord) -> tuple[Write, ...]:
    """Return the trial's test writes; for a read-only measurement, its probes of the primary converted to writes."""
    if trial.writes:
        return trial.writes
    queries = (read for read in trial.reads if read.vip == PRIMARY)
    return tuple(as_write(read, seq) for seq, read in enumerate(queries, 1))


def as_write(read: Read, seq: int) -> Write:
    """Convert a read-only probe of the primary to the test write number ``seq``, acknowledged if the probe was ok."""
    return Write(read.t, read.instance, seq, read.due, read.due, "acknowledged" if read.ok else "refused", read.error)


def count_from(trial: TrialRecord, began: float) -> float:
    """Return when an outage starts to count: at the fault if the outage began with it, else at its first failure."""
    if trial.started.planned or trial.injected is None or abs(began - trial.injected) >= LATE_S:
        return began
    return trial.injected


def caused(trial: TrialRecord) -> tuple[Outage, ...]:
    """Return the write outages that the trial's fault caused: between its injection and stable service.

    A test write may have been under way at the injection, so an outage counts if its last outcome came after the
    injection, and it began before the service was stable (or else the trial ended). One that was over before the
    injection doesn't count, however late its last write timed out.
    """
    injected = trial.injected
    if injected is None:
        return ()
    until = trial.end if trial.stable is None else trial.stable
    return tuple(
        outage
        for outage in outages(trial.writes)
        if outage.known >= injected and outage.began <= until and (outage.over is None or outage.over >= injected)
    )


def away(trial: TrialRecord, ours: tuple[Outage, ...]) -> tuple[float | None, float | None]:
    """Return the start and end time of a trial's write downtime, given the outages ``ours`` that it caused.

    A fault counts from its injection to the end of its last outage. A planned operation prepares while clients are
    served, and may visit several nodes, so its longest outage counts. The end is None if there was no outage, or it
    never ended.
    """
    if not ours or not trial.started.planned:
        return trial.injected, ours[-1].over if ours else None
    longest = max(ours, key=lambda one: math.inf if one.over is None else one.over - one.began)
    return longest.began, longest.over


def waits(writes: tuple[Write, ...], away: tuple[Outage, ...]) -> Waits:
    """Return for how many seconds of the outages ``away`` writes were refused at once, and for how many they hung.

    Each failed test write stands for the time until the next one was due.
    """
    refused = hanging = 0.0
    for write, following in pairwise(writes):
        if any(outage.first <= write.seq <= outage.last for outage in away):
            if write.t - write.due >= HANGING_S:
                hanging += following.due - write.due
            elif write.outcome != "warned":  # that was an answer, and no refusal
                refused += following.due - write.due
    return Waits(refused, hanging)


def reads(trial: TrialRecord, after: Outage | None) -> tuple[Reads, ...]:
    """Summarize the test reads through each standby VIP, from the fault's injection until the service was stable.

    A read is good if it showed a row at most ``FRESH_S`` old. If writes had an outage (``after`` is the last one),
    that row must also be at least as new as the first write after it.
    """
    injected = trial.injected
    if injected is None:
        return ()
    until = trial.end if trial.stable is None else trial.stable
    # A read that was under way when the fault struck was due before it.
    during_fault = [read for read in trial.reads if read.t >= injected and read.due <= until]
    return tuple(_through(vip, of_vip, after) for vip, of_vip in _by_vip(trial, during_fault).items())


def later_reads(trial: TrialRecord) -> tuple[Reads, ...]:
    """Summarize the test reads through each standby VIP after the service was stable again, during the repair.

    A read is good where it answered and showed a row at most ``FRESH_S`` old.
    """
    if trial.stable is None:
        return ()
    later = [read for read in trial.reads if read.due > trial.stable]
    return tuple(_through(vip, of_vip, None) for vip, of_vip in _by_vip(trial, later).items() if of_vip)


def _by_vip(trial: TrialRecord, ours: list[Read]) -> dict[str, list[Read]]:
    """Group the test reads ``ours`` by standby VIP; each VIP of the trial gets a list, which may be empty."""
    return {vip: [read for read in ours if read.vip == vip] for vip in trial.vips}


def is_fresh(read: Read) -> bool:
    """Say whether a read was answered with a row that is at most ``FRESH_S`` old."""
    return read.ok and read.age <= FRESH_S


def went_back(before: Read | None, read: Read) -> bool:
    """Say whether a test read saw an older row than the read ``before``, although it was due after that answer."""
    return before is not None and read.seq < before.seq and read.due >= before.t


def is_good(read: Read, after: Outage | None) -> bool:
    """Say whether a test read showed a recent row, and one written after the write outage ``after``, if any.

    Only reads that were due after that outage began need such a row; if it never ended, none of them is good.
    """
    if not is_fresh(read):
        return False
    if after is None or read.due < after.began:
        return True
    return after.first_seq is not None and read.seq >= after.first_seq


def _through(vip: str, ours: list[Read], after: Outage | None) -> Reads:
    """Summarize the test reads ``ours`` through one standby VIP: failures, stale answers, and when they recovered.

    ``after`` is the last write outage, if any: a later read is stale unless it shows a write from after that outage.
    """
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
    for read in ours:
        if not good(read) and began is None:
            began = read.due
        elif good(read) and began is not None:
            longest, began = max(longest, read.t - began), None
    return longest if began is None else None


def longest_gap(beats: list[tuple[float, float]], begin: float, end: float) -> float:
    """Return the longest time between ``begin`` and ``end`` in which the test client started no write.

    ``beats`` are the periods (first, last) in which it sent writes; a single write has first == last.
    """
    longest, covered_until = 0.0, begin
    for first, last in sorted(beats):
        if first < end and last > begin:
            longest, covered_until = max(longest, first - covered_until), max(covered_until, last)
    return max(longest, end - covered_until)
