"""The story of a trial in sentences: what was noticed by whom, what was decided, and what it waited for. Pure."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from tuchanka.measure.analysis.outages import caused
from tuchanka.measure.analysis.phases import FIRST_READ, FIRST_WRITE, REDUNDANT
from tuchanka.measure.events import journal
from tuchanka.measure.events.kinds import Journal
from tuchanka.ui.report.runs import ReportedTrial
from tuchanka.ui.report.wording import clean, seconds

SAID: Mapping[str, str] = {
    journal.MONITOR: "found that {instance} does not respond properly",
    journal.TOKEN_LOST: "declared a silent node lost",
    journal.MEMBERSHIP: "formed a cluster with the nodes that answer",
    journal.VOTED: "granted quorum without the lost node",
    journal.FENCING_ASKED: "asked for {target} to be fenced: no standby is promoted while it can commit",
    journal.FENCING_DONE: "counts {target} as fenced",
    journal.RECOVERED: "restarted {instance} in place",
    journal.STOPPED: "stopped {instance}",
    journal.STARTED: "started {instance}",
    journal.PROMOTION_STARTED: "began to promote {instance}",
    journal.PROMOTION_DONE: "is the new primary of {instance}",
    journal.VIP_UP: "has the primary's VIP",
}
"""Point → what the node did whose journal marks it."""

WAITS: Mapping[str, str] = {
    "detected": "until the other nodes declare the node lost: the token timeout, the lease, or the monitor interval",
    "quorum decided": "until the quorum or a new lease decides which nodes continue",
    "fenced": "until the lost node has stopped: the fencing device's response time, or the watchdog timeout",
    "recovered": "until PostgreSQL has replayed its WAL and takes connections",
    "promoted": "for the election of a standby, and for PostgreSQL's promotion",
    "VIP up": "until the address is on the new primary",
    FIRST_WRITE: "until a client had connected again and its commit was answered",
}
"""Phase → what passes while it lasts; 'tuchanka timing' has the timeouts."""

STOPS: Mapping[str, str] = {
    "watchdog": "was reset by its watchdog",
    "bmc": "was switched off by a fencing device",
    "power-off": "lost its power",
    "reset": "was reset",
    "ended": "shut down",
}
"""Why a machine stopped → what became of it."""

RESUMED: Mapping[str, tuple[str, str]] = {
    FIRST_WRITE: ("clients", "could write again"),
    FIRST_READ: ("clients", "read fresh rows again through every standby VIP"),
    REDUNDANT: ("every standby", "streams again: redundancy is restored"),
}

TROUBLE = re.compile(
    r"\b(error|fatal|panic|failed|failure|timed out|not permitted|no space left|refus\w+)\b", re.IGNORECASE
)
LINES = 8


@dataclass(frozen=True, slots=True)
class Happening:
    """One thing that happened: ``at`` seconds after the fault. ``line`` is the journal's own, where one tells."""

    at: float
    who: str
    what: str
    line: str = ""


@dataclass(frozen=True, slots=True)
class Story:
    """What happened, in order of time, and what the time went into; of a failed trial also why.

    ``look_at`` are the first lines of each program that tell of trouble, where it failed.
    """

    happened: tuple[Happening, ...]
    waited: tuple[str, ...]
    problems: tuple[str, ...]
    look_at: tuple[Happening, ...]


def story(trial: ReportedTrial) -> Story:
    """Tell a trial."""
    injected = trial.recorded.injected
    if injected is None:
        return Story((), (), trial.verdict.problems, ())
    happened = sorted(_happened(trial, injected), key=lambda one: one.at)
    failed = not trial.verdict.recovered
    return Story(
        tuple(happened),
        tuple(_waited(trial)),
        tuple(map(clean, trial.verdict.problems)),
        tuple(_troubles(trial, injected)) if failed else (),
    )


def _happened(trial: ReportedTrial, injected: float) -> Iterator[Happening]:
    recorded, verdict = trial.recorded, trial.verdict
    names = {"instance": verdict.subject.instance, "target": ", ".join(recorded.hit)}
    yield Happening(0.0, verdict.subject.target, f"was hit by {verdict.subject.fault}")
    since = injected + verdict.anatomy.since_s
    if verdict.service.outages:
        # Some faults are noticed late: until then, everything is served.
        began = since if recorded.started.planned else max(since, caused(recorded)[0].began)
        yield Happening(began - injected, "clients", "could no longer write")
    for point, line in verdict.anatomy.told.items():
        if point in SAID:
            yield Happening(line.t - injected, line.node, SAID[point].format(**names), _quoted(line))
    for stop in recorded.stops:
        if injected <= stop.t <= recorded.end:
            yield Happening(stop.t - injected, stop.node, STOPS.get(stop.reason, f"stopped ({stop.reason})"))
    for one in recorded.alarms:
        if one.t >= injected and one.alarms and one.wrong and (recorded.healed is None or one.t < recorded.healed):
            yield Happening(one.t - injected, "alarm", clean(one.wrong[0]))
    for point, (who, what) in RESUMED.items():
        if (at := verdict.anatomy.points.get(point)) is not None:
            yield Happening(since - injected + at, who, what)
    if recorded.healed is not None:
        yield Happening(recorded.healed - injected, verdict.subject.fault, "was healed")
    if recorded.healthy:
        yield Happening(recorded.healthy[-1] - injected, verdict.subject.cluster, "was healthy")


def _waited(trial: ReportedTrial) -> Iterator[str]:
    """Say what the time without writes went into, the longest first."""
    lasted = {phase: time for phase, time in trial.verdict.anatomy.seconds.items() if time}
    for phase, time in sorted(lasted.items(), key=lambda one: -one[1]):
        predicted = trial.verdict.predicted.get(phase)
        expected = f" ({seconds(predicted)} predicted)" if predicted is not None else ""
        yield clean(f"{seconds(time)}{expected}: {WAITS.get(phase, phase)}")


def _troubles(trial: ReportedTrial, injected: float) -> Iterator[Happening]:
    """Return the first lines of each program that tell of trouble, after the fault."""
    seen = set[tuple[str, str]]()
    for line in trial.recorded.journal:
        if line.t >= injected and TROUBLE.search(line.message) and (line.node, line.unit) not in seen:
            seen.add((line.node, line.unit))
            yield Happening(line.t - injected, line.node, "", _quoted(line))
        if len(seen) == LINES:
            return


def _quoted(line: Journal) -> str:
    return clean(f"{line.unit}: {line.message}")
