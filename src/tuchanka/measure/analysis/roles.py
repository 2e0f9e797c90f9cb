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
    """Return the periods (begin, end) in which ``node`` answered the role probes as primary.

    An answer holds for some moment between its ``due`` and ``t``, and the role is assumed to last between successive
    answers. Any other answer, or none, ends a period: nothing is claimed of an unreachable node.
    """
    of_node = sorted((one for one in probes if one.node == node), key=lambda one: (one.due, one.t))
    spans = []
    for is_primary, run in groupby(of_node, key=lambda one: one.role == "primary"):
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
    for node in {probe.node for probe in probes}:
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
    """Return each change of the primary's node after the time ``injected``, in order, as the role probes show."""
    spans = sorted((*span, node) for node in {probe.node for probe in probes} for span in primary_spans(probes, node))
    return tuple(
        _handover(probes, stops, (old, end), (new, begin))
        for (_, end, old), (begin, _, new) in pairwise(spans)
        if old != new and begin >= injected
    )


def _handover(
    probes: tuple[RoleProbe, ...], stops: tuple[MachineStopped, ...], old: tuple[str, float], new: tuple[str, float]
) -> Handover:
    """Describe a change of the primary, with the seconds between the old one's end and the new one's start.

    ``old`` is a node and when it last answered as primary; ``new`` is a node and when it first did. ``probes`` are
    the nodes' answers about their roles, and ``stops`` the machines' power-offs and resets.
    """
    (before, since), (after, at) = old, new
    # That it is no primary (any more), it says itself, or its kernel by refusing connections.
    latest: float | None
    demoted = [
        probe
        for probe in probes
        if probe.node == before and probe.due > since and (probe.closed or probe.role == "standby")
    ]
    if demoted and demoted[0].t <= at:
        last, latest = since, demoted[0].t
    else:
        # Silence says nothing. It could accept writes until its machine stopped, whatever became of it before.
        stopped = [_could_until(stop, at) for stop in stops if stop.node == before and stop.t >= since - STOP_S]
        last = max(since, stopped[0]) if stopped else since
        latest = last if stopped else None
    of_new = [probe for probe in probes if probe.node == after]
    not_yet = [probe.due for probe in of_new if probe.due < at and probe.role != "primary"]
    first = next(probe for probe in of_new if probe.due == at and probe.role == "primary")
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
    """Return the last time at which a stopped machine could accept writes; ``at`` is when the new primary began.

    A frozen machine accepts nothing, so the time that it was frozen after ``at`` is subtracted from its stop time. If
    it never thawed, the result is when it froze.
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
    """Return whether a standby stopped streaming after the fault at ``injected``, until when, and which still has.

    None if no primary's pg_stat_replication was sampled since.
    """
    samples = [sample for sample in watched.streaming if sample.due >= injected]
    if not samples:
        return None
    # A primary says it at least once a second: where none did, there was no primary to stream from.
    dues = (injected, *(sample.due for sample in samples))
    silent = [index for index, (before, due) in enumerate(pairwise(dues)) if due - before > SILENT_S]
    short = [index + 1 for index, sample in enumerate(samples) if _missing(watched, sample)]
    after = samples[max(short + silent) :] if short or silent else []
    return Redundancy(bool(short or silent), after[0].t if after else None, _missing(watched, samples[-1]))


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
    streaming = {name for name, state in seen.standbys.items() if state.partition("/")[0] == "streaming"}
    return tuple(node for node in watched.nodes if node != seen.node and node not in streaming)


def measure_leads(watched: Watched, handover: Handover, hit: Collection[str]) -> dict[str, int] | None:
    """Return standby → by how many bytes of WAL it was ahead of the promoted standby, for those that were ahead.

    None if the promoted standby's LSN was not probed between the old primary's last answer and the promotion. Another
    standby counts only with an answer from before that probe, and only if the fault did not ``hit`` it.
    """

    def asked(probe: RoleProbe) -> bool:
        is_between = handover.since < probe.due and probe.t <= handover.at
        return is_between and probe.role == "standby" and probe.lsn is not None

    of_new = [answer for answer in watched.probes if answer.node == handover.new and asked(answer)]
    if not of_new:
        return None
    last = of_new[-1]
    most: dict[str, int] = {}
    for answer in watched.probes:
        if answer.node not in {handover.new, handover.old, *hit} and asked(answer) and answer.t <= last.due:
            most[answer.node] = max(most.get(answer.node, 0), answer.lsn or 0)
    promoted_lsn = last.lsn or 0
    return {node: lsn - promoted_lsn for node, lsn in most.items() if lsn > promoted_lsn}


# VIPs: on how many nodes one was at once, from the answers to ARP requests.

# Two answers to one request may be of a move that happened while the request was under way; it takes no longer.
MOVE_S = 0.25


def shared_s(holders: tuple[VipHolders, ...]) -> dict[str, float]:
    """Return VIP → the longest time for which two nodes or more answered for it, in seconds.

    Every request counts from its sending to its last answer, successive ones together; 0 where each had one answer.
    """
    asked: dict[str, list[VipHolders]] = defaultdict(list)
    for answer in holders:
        asked[answer.vip].append(answer)
    return {vip: _longest_shared(of_vip) for vip, of_vip in asked.items()}


def _longest_shared(own: list[VipHolders]) -> float:
    """Return the longest time in seconds for which several nodes answered successive ARP probes of one VIP."""
    longest = 0.0
    for several, run in groupby(sorted(own, key=lambda one: one.due), key=lambda one: len(one.nodes) > 1):
        if several:
            answers = list(run)
            longest = max(longest, answers[-1].t - answers[0].due)
    return longest
