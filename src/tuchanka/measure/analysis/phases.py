"""What happened between a fault and the service's return, from the nodes' journals and the heartbeat. Pure.

Which line of a journal marks which point is told by rules that the caller passes in.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.events import journal
from tuchanka.measure.events.kinds import Journal
from tuchanka.node.events.rules import EventRule

ANNOUNCED = "VIP announced"
FIRST_WRITE, FIRST_READ, REDUNDANT = "first write", "first fresh read", "redundancy back"
POINTS: tuple[str, ...] = (
    *journal.JOURNAL_POINTS,
    ANNOUNCED,
    FIRST_WRITE,
    FIRST_READ,
    REDUNDANT,
)
"""Every point in time of the anatomy, in the order in which they are expected."""

COMPLETED_BY: Mapping[str, tuple[str, ...]] = {
    "detected": (journal.TOKEN_LOST, journal.MONITOR),
    "quorum decided": (journal.VOTED,),
    "fenced": (journal.FENCING_DONE,),
    "recovered": (journal.RECOVERED,),
    "promoted": (journal.PROMOTION_DONE,),
    "VIP up": (journal.VIP_UP,),
    FIRST_WRITE: (FIRST_WRITE,),
}
"""Phase → the point with which it is over, or, where that isn't seen, the next one. A prediction has these phases."""


PHASES: tuple[str, ...] = tuple(COMPLETED_BY)

TOLD_LATE = frozenset({"promoted", "VIP up"})
"""Phases of which the journal tells when their agent has ended: a client may have been served before."""


@dataclass(frozen=True, slots=True)
class Anatomy:
    """The phases of one trial, in order; None where one wasn't seen. What repairs a node in place is left out then.

    ``at`` is seconds since writes were away (``outages.away``), and so is ``points``, which is finer; ``since_s`` is
    when that was, in seconds after the fault. ``seconds`` is how long each phase lasted: since the latest phase
    before it that was seen, so that they add up to the latest ``at``. A phase that came before one listed earlier
    lasted 0. What came after the first write had no part in the reaction: it is a point, and no phase. ``told`` maps
    each point that a journal marks to its line.
    """

    at: dict[str, float | None]
    seconds: dict[str, float | None]
    points: dict[str, float | None]
    since_s: float = 0.0
    told: Mapping[str, Journal] = field(default_factory=dict)


def anatomy(
    trial: TrialRecord,
    rules: Iterable[EventRule],
    since: float | None,
    first_write: float | None,
    first_read: float | None = None,
    redundant: float | None = None,
) -> Anatomy:
    """Measure the phases: of the journals by ``rules``. What the heartbeat knows is given, in monotonic seconds.

    ``since`` is when writes were away, ``first_write`` when the first one after the outage was answered,
    ``first_read`` when fresh reads were back through every standby VIP, ``redundant`` when every standby streamed.
    """
    points: dict[str, float | None] = dict.fromkeys(POINTS)
    told: dict[str, Journal] = {}
    if since is not None:
        told = _told(trial, rules, since)
        points |= {point: line.t - since for point, line in told.items()}
        known = {FIRST_WRITE: first_write, FIRST_READ: first_read, REDUNDANT: redundant}
        points |= {point: None if t is None or t < since else t - since for point, t in known.items()}
        points[ANNOUNCED] = _announced(trial, since)
    at = {
        phase: next((t for end in ends if (t := _within(phase, points[end], points[FIRST_WRITE])) is not None), None)
        for phase, ends in COMPLETED_BY.items()
    }
    if at["recovered"] is None and "recovered" not in trial.started.predicted:
        del at["recovered"]
    seconds: dict[str, float | None] = dict.fromkeys(at)
    reached = 0.0
    for phase, t in at.items():
        if t is not None:
            seconds[phase] = max(0.0, t - reached)
            reached = max(reached, t)
    return Anatomy(at, seconds, points, (since or 0.0) - (trial.injected or 0.0), told)


def _within(phase: str, t: float | None, first_write: float | None) -> float | None:
    """Return when a phase was over as far as the service is concerned; None where it came too late to matter."""
    if t is None or first_write is None or t <= first_write:
        return t
    return first_write if phase in TOLD_LATE else None


def _told(trial: TrialRecord, rules: Iterable[EventRule], since: float) -> dict[str, Journal]:
    """Return the first line after ``since`` (monotonic seconds) that marks a point, for each that one marks."""
    found: dict[str, Journal] = {}
    for rule in rules:
        if rule.point in POINTS and rule.point not in found and (not rule.after or rule.after in found):
            begin = found[rule.after].t if rule.after else since
            if line := _first(trial, rule, begin):
                found[rule.point] = line
    return found


def _first(trial: TrialRecord, rule: EventRule, begin: float) -> Journal | None:
    """Return the first line that the rule applies to, of the surviving nodes, if there are any."""
    nodes = {node for one in trial.watched for node in one.nodes}
    survivors = nodes.difference(trial.hit)
    unit, message = re.compile(_filled(rule.program, trial)), re.compile(_filled(rule.message, trial))
    until = trial.end if trial.stable is None else trial.stable
    for line in trial.journal:
        if not begin <= line.t <= until or (nodes and line.node not in nodes):
            continue
        if rule.of != "any" and (line.node in trial.hit) != (rule.of == "hit") and (rule.of == "hit" or survivors):
            continue
        if unit.fullmatch(line.unit) and message.search(line.message):
            return line
    return None


def _filled(pattern: str, trial: TrialRecord) -> str:
    """Put the trial's names into a pattern. The primary's VIP is the one that isn't read through."""
    vips = {holder.vip for holder in trial.own.holders}.difference(trial.vips) or {trial.started.instance}
    for word, names in (("INSTANCE", [trial.started.instance]), ("TARGET", trial.hit), ("VIP", sorted(vips))):
        pattern = pattern.replace(word, f"(?:{'|'.join(map(re.escape, names))})")
    return pattern


def _announced(trial: TrialRecord, since: float) -> float | None:
    """Return when the primary's VIP was first announced by the node that had got it."""
    until = trial.end if trial.stable is None else trial.stable
    seen = (one.t for one in trial.announced if one.vip not in trial.vips and since <= one.t <= until)
    return next((t - since for t in seen), None)
