"""Which node was primary when, which standbys followed it, and who held the VIPs. Pure."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby, pairwise

from tuchanka.measure.analysis.trial_record import Watched
from tuchanka.measure.events.kinds import MachineStopped, RoleProbe, Streaming, VipHolders

Span = tuple[float, float]
# A machine's last answer may come in a little after the machine has stopped.
STOP_S = 1.0


def primary_spans(probes: tuple[RoleProbe, ...], node: str) -> tuple[Span, ...]:
    """Return when ``node`` was primary, as far as it said so itself.

    One answer says that it was at some moment between ``due`` and ``t``; between successive answers of ``primary``
    it is taken to have stayed so. Any other answer, and none, ends a span: of a node that can't be reached nothing
    is claimed.
    """
    own = sorted((one for one in probes if one.node == node), key=lambda one: (one.due, one.t))
    spans = []
    for is_primary, run in groupby(own, key=lambda one: one.role == "primary"):
        if is_primary:
            answers = list(run)
            spans.append((answers[0].due, max(one.t for one in answers)))
    return tuple(spans)


def dual_primary_s(probes: tuple[RoleProbe, ...]) -> float | None:
    """Return for how many seconds two nodes or more were primary at once; None if no role was probed.

    It errs on the side of alarm: the whole of each span counts.
    """
    if not probes:
        return None
    edges = []
    for node in {one.node for one in probes}:
        for begin, end in _joined(primary_spans(probes, node)):
            edges += [(begin, 1), (end, -1)]
    total, depth, before = 0.0, 0, 0.0
    for t, step in sorted(edges):
        if depth > 1:
            total += t - before
        depth += step
        before = t
    return total


@dataclass(frozen=True, slots=True)
class Handover:
    """The role of primary went from one node to another after the fault.

    ``margin_s`` is the best estimate of the seconds from the last moment when the old primary could accept a write
    to the first when the new one did; below 0 they overlapped. It lies between ``least_s`` and ``most_s``;
    ``least_s`` is None if the old primary's end is unknown: it fell silent, and no stop was recorded.
    ``since`` is when the old one last said that it was primary, ``at`` when the new one first did.
    """

    old: str
    new: str
    since: float
    at: float
    margin_s: float
    least_s: float | None
    most_s: float


def handovers(
    probes: tuple[RoleProbe, ...], stops: tuple[MachineStopped, ...], injected: float
) -> tuple[Handover, ...]:
    """Return every handover after ``injected``, in order of time."""
    spans = sorted((*span, node) for node in {one.node for one in probes} for span in primary_spans(probes, node))
    return tuple(
        _handover(probes, stops, (old, end), (new, begin))
        for (_, end, old), (begin, _, new) in pairwise(spans)
        if old != new and begin >= injected
    )


def _handover(
    probes: tuple[RoleProbe, ...], stops: tuple[MachineStopped, ...], old: tuple[str, float], new: tuple[str, float]
) -> Handover:
    (before, since), (after, at) = old, new
    # That it is no primary (any more), it says itself, or its kernel by refusing connections.
    latest: float | None
    no = [one for one in probes if one.node == before and one.due > since and (one.closed or one.role == "standby")]
    if no and no[0].t <= at:
        last, latest = since, no[0].t
    else:
        # Silence says nothing. It could accept writes until its machine stopped, whatever became of it before.
        stopped = [_could_until(stop, at) for stop in stops if stop.node == before and stop.t >= since - STOP_S]
        last = max(since, stopped[0]) if stopped else since
        latest = last if stopped else None
    mine = [one for one in probes if one.node == after]
    not_yet = [one.due for one in mine if one.due < at and one.role != "primary"]
    first = next(one for one in mine if one.due == at and one.role == "primary")
    return Handover(
        old=before,
        new=after,
        since=since,
        at=at,
        margin_s=at - last,
        least_s=None if latest is None else max(not_yet, default=at) - latest,
        most_s=first.t - since,
    )


def _could_until(stop: MachineStopped, at: float) -> float:
    """Return until when a machine ran that stopped; so much less if it was frozen when another began (``at``).

    What is frozen accepts nothing: one that goes on for a moment after its replacement overlaps for that moment.
    """
    if stop.frozen is None:
        return stop.t
    if stop.thawed is None:
        return stop.frozen
    return stop.t - max(0.0, stop.thawed - max(stop.frozen, at))


def _joined(spans: tuple[Span, ...]) -> list[Span]:
    """Join overlapping spans of one node, so that a slow answer isn't counted as a second primary."""
    joined: list[Span] = []
    for begin, end in sorted(spans):
        if joined and begin <= joined[-1][1]:
            joined[-1] = (joined[-1][0], max(joined[-1][1], end))
        else:
            joined.append((begin, end))
    return joined


# Standbys: how long one was missing, and which of them was promoted.

# So long no primary has said anything of its standbys.
SILENT_S = 2.5


@dataclass(frozen=True, slots=True)
class Redundancy:
    """Whether every standby streamed. ``gone``: one was missing at some time after the fault.

    ``back`` is when all streamed for good (None: not any more, or never gone); ``missing`` those that didn't at the
    end.
    """

    gone: bool
    back: float | None
    missing: tuple[str, ...]


def redundancy(watched: Watched, injected: float) -> Redundancy | None:
    """Return how the standbys fared after the fault; None where no primary was asked."""
    seen = [one for one in watched.streaming if one.due >= injected]
    if not seen:
        return None
    # A primary says it at least once a second: where none did, there was no primary to stream from.
    dues = (injected, *(one.due for one in seen))
    silent = [index for index, (before, due) in enumerate(pairwise(dues)) if due - before > SILENT_S]
    short = [index + 1 for index, one in enumerate(seen) if _missing(watched, one)]
    after = seen[max(short + silent) :] if short or silent else []
    return Redundancy(bool(short or silent), after[0].t if after else None, _missing(watched, seen[-1]))


def measure_time_alone(states: Sequence[Streaming], acknowledged: Iterable[Span]) -> float | None:
    """Return for how long a primary acknowledged commits without a synchronous standby; None if it never had one."""
    if not any(state.is_synchronous for state in states):
        return None
    spans = _joined(tuple(acknowledged))

    def has_commit(begin: float, end: float) -> bool:
        index = bisect_left(spans, begin, key=lambda span: span[1])
        return index < len(spans) and spans[index][0] <= end

    periods = ((a.t, min(b.t, a.t + SILENT_S)) for a, b in pairwise(states) if not a.is_synchronous)
    return sum((end - begin for begin, end in periods if begin < end and has_commit(begin, end)), 0.0)


def _missing(watched: Watched, seen: Streaming) -> tuple[str, ...]:
    """Return the standbys that the primary doesn't see streaming."""
    streaming = {name for name, state in seen.standbys.items() if state.partition("/")[0] == "streaming"}
    return tuple(node for node in watched.nodes if node != seen.node and node not in streaming)


def measure_leads(watched: Watched, handover: Handover, hit: Collection[str]) -> dict[str, int] | None:
    """Return standby → the bytes of WAL that it had more than the promoted standby; None if that was not asked.

    Only standbys count that could be asked, and were not hit.
    What a standby had received is compared between the old primary's last answer and the promotion; of the others
    an answer counts that came before the promoted one was asked: it had less then, whatever came later.
    """

    def asked(probe: RoleProbe) -> bool:
        return (
            probe.role == "standby"
            and probe.lsn is not None
            and handover.since < probe.due
            and probe.t <= handover.at
        )

    of_new = [one for one in watched.probes if one.node == handover.new and asked(one)]
    if not of_new:
        return None
    last = of_new[-1]
    most: dict[str, int] = {}
    for one in watched.probes:
        if one.node not in {handover.new, handover.old, *hit} and asked(one) and one.t <= last.due:
            most[one.node] = max(most.get(one.node, 0), one.lsn or 0)
    had = last.lsn or 0
    return {node: lsn - had for node, lsn in most.items() if lsn > had}


# VIPs: on how many nodes one was at once, from the answers to ARP requests.

# Two answers to one request may be of a move that happened while the request was under way; it takes no longer.
MOVE_S = 0.25


def shared_s(holders: tuple[VipHolders, ...]) -> dict[str, float]:
    """Return VIP → the longest time for which two nodes or more answered for it, in seconds.

    Every request counts from its sending to its last answer, successive ones together; 0 where each had one answer.
    """
    asked: dict[str, list[VipHolders]] = defaultdict(list)
    for one in holders:
        asked[one.vip].append(one)
    return {vip: _longest_shared(own) for vip, own in asked.items()}


def _longest_shared(own: list[VipHolders]) -> float:
    longest = 0.0
    for several, run in groupby(sorted(own, key=lambda one: one.due), key=lambda one: len(one.nodes) > 1):
        if several:
            answers = list(run)
            longest = max(longest, answers[-1].t - answers[0].due)
    return longest
