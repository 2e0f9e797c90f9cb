"""Trials for other programs: traces, metrics, and test cases for CI systems. Pure."""

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from xml.etree import ElementTree

from prometheus_client.core import GaugeMetricFamily
from prometheus_client.openmetrics.exposition import generate_latest
from prometheus_client.registry import Collector

from tuchanka.measure.analysis.verdict import Verdict
from tuchanka.ui.report.details import details
from tuchanka.ui.report.runs import Report, ReportedTrial, Run
from tuchanka.ui.report.wording import clean, title


@dataclass(frozen=True, slots=True)
class Span:
    """Something that lasted from ``begin`` to ``end`` (monotonic seconds); ``moments`` maps what happened to when."""

    name: str
    begin: float
    end: float
    attributes: Mapping[str, str | float | bool] = field(default_factory=dict)
    moments: Mapping[str, float] = field(default_factory=dict)


def spans(trial: ReportedTrial) -> tuple[Span, ...]:
    """Return a trial as tracing spans: first the whole trial, then its fault, failover phases and restore.

    A trial that never ended lasts until the end of its latest span.
    """
    inside = tuple(_inside(trial))
    recorded, verdict = trial.recorded, trial.verdict
    end = recorded.ended.t if recorded.ended else max((span.end for span in inside), default=recorded.started.t)
    since = (recorded.injected or 0.0) + verdict.anatomy.since_s
    figures = {
        "writes_away_s": verdict.service.reaction_s,
        "reads_away_s": verdict.service.read_reaction_s,
        "commits_lost": verdict.commits.lost,
    }
    whole = Span(
        f"trial {verdict.subject.trial}: {title(verdict)}",
        recorded.started.t,
        end,
        {
            "cluster": verdict.subject.cluster,
            "instance": verdict.subject.instance,
            "fault": verdict.subject.fault,
            "target": verdict.subject.target,
            "recovered": verdict.recovered,
            "result": verdict.result,
            **{name: value for name, value in figures.items() if value is not None},
        },
        {point: since + t for point, t in verdict.anatomy.points.items() if t is not None},
    )
    return (whole, *inside)


def _inside(trial: ReportedTrial) -> Iterator[Span]:
    """Yield a trial's child spans for tracing: the fault until its healing, each failover phase, and the restore."""
    recorded, anatomy = trial.recorded, trial.verdict.anatomy
    if recorded.injected is None:
        return
    if recorded.healed is not None:
        yield Span(recorded.started.fault, recorded.injected, recorded.healed, {"target": recorded.started.target})
    since = recorded.injected + anatomy.since_s
    for phase, at in anatomy.at.items():
        if at is not None:
            yield Span(phase, since + at - (anatomy.seconds[phase] or 0.0), since + at)
    if recorded.restore is not None and recorded.healthy:
        yield Span("restore", recorded.restore.t, max(recorded.restore.t, recorded.healthy[-1]))


# A trial in the Trace Event Format, which Perfetto (ui.perfetto.dev) and Chrome open.
#
# Source: Google, "Trace Event Format". Times are microseconds since the trial began.


def trace_events(trial: ReportedTrial) -> dict[str, Any]:
    """Return a trial in Chrome's Trace Event Format: a row per span, and the test writes and reads as counters."""
    all_spans = spans(trial)
    whole = all_spans[0]

    def at(t: float) -> float:
        return round((t - whole.begin) * 1e6, 1)

    named = [("process_name", 0, whole.name)]
    named += [("thread_name", row, span.name) for row, span in enumerate(all_spans)]
    events: list[dict[str, Any]] = [
        {"ph": "M", "name": kind, "pid": 1, "tid": row, "args": {"name": name}} for kind, row, name in named
    ]
    events += [
        {
            "ph": "X",
            "name": span.name,
            "pid": 1,
            "tid": row,
            "ts": at(span.begin),
            "dur": round((span.end - span.begin) * 1e6, 1),
            "args": dict(span.attributes),
        }
        for row, span in enumerate(all_spans)
    ]
    events += [
        {"ph": "i", "name": name, "pid": 1, "tid": 0, "ts": at(t), "s": "p"} for name, t in whole.moments.items()
    ]
    for write in trial.recorded.writes:
        good = write.outcome == "acknowledged"
        answered = round((write.t - write.sent) * 1000, 3) if good else 0
        events.append(_counter("writes acknowledged", at(write.due), int(good)))
        events.append(_counter("commit answered after, ms", at(write.due), answered))
    events += [_counter(f"reads through {read.vip}", at(read.due), int(read.ok)) for read in trial.recorded.reads]
    return {"displayTimeUnit": "ms", "traceEvents": events}


def _counter(name: str, ts: float, value: float) -> dict[str, Any]:
    return {"ph": "C", "name": name, "pid": 1, "ts": ts, "args": {"value": value}}


# A trial as a trace of OpenTelemetry: what a collector takes at ``/v1/traces``.
#
# Source: OpenTelemetry, "OTLP/HTTP", JSON Protobuf Encoding: identifiers are hexadecimal, 64-bit numbers are strings.

INTERNAL = 1
OK, FAILED = 1, 2


def otlp(run: Run, trial: ReportedTrial) -> dict[str, Any]:
    """Return a trial as an OpenTelemetry trace in OTLP JSON; the trial's span is the parent of the others."""
    whole, *inside = spans(trial)
    offset = run.wall_offset_s
    # The same trial has the same identifiers whenever it is exported: imported twice it is there once.
    trace = hashlib.sha256(f"{offset} {whole.begin} {whole.name}".encode()).hexdigest()[:32]

    def nanoseconds(t: float) -> str:
        return str(round((t + offset) * 1e9))

    def made(span: Span, number: int) -> dict[str, Any]:
        return {
            "traceId": trace,
            "spanId": _identifier(trace, number),
            **({"parentSpanId": _identifier(trace, 0)} if number else {}),
            "name": span.name,
            "kind": INTERNAL,
            "startTimeUnixNano": nanoseconds(span.begin),
            "endTimeUnixNano": nanoseconds(span.end),
            "attributes": [_attribute(f"tuchanka.{key}", value) for key, value in span.attributes.items()],
            "events": [{"name": name, "timeUnixNano": nanoseconds(t)} for name, t in span.moments.items()],
            "status": {"code": OK if trial.verdict.recovered or number else FAILED},
        }

    resource = {"service.name": "tuchanka", "tuchanka.lab": run.started.lab if run.started else ""}
    return {
        "resourceSpans": [
            {
                "resource": {"attributes": [_attribute(key, value) for key, value in resource.items()]},
                "scopeSpans": [
                    {
                        "scope": {"name": "tuchanka"},
                        "spans": [made(span, number) for number, span in enumerate([whole, *inside])],
                    }
                ],
            }
        ]
    }


def _identifier(trace: str, number: int) -> str:
    """Return a reproducible OpenTelemetry span ID for the span with this number in a trace."""
    return hashlib.sha256(f"{trace} {number}".encode()).hexdigest()[:16]


def _attribute(key: str, value: str | float | bool) -> dict[str, Any]:
    match value:
        case bool():
            kind: dict[str, Any] = {"boolValue": value}
        case str():
            kind = {"stringValue": value}
        case int():
            kind = {"intValue": str(value)}
        case _:
            kind = {"doubleValue": value}
    return {"key": key, "value": kind}


# The figures of all trials as OpenMetrics, which Prometheus and most monitoring systems read.
#
# Source: OpenMetrics 1.0, "Text format". Each sample has the time of its trial, so that
# ``promtool tsdb create-blocks-from openmetrics`` puts it where it belongs.


@dataclass(frozen=True, slots=True)
class Metric:
    """A gauge, whose ``name`` ends in its unit; ``value`` gives None where a trial has none."""

    name: str
    help: str
    value: Callable[[Verdict], float | None]


METRICS = (
    Metric("writes_away_seconds", "Write downtime; +Inf if writes never came back.", lambda one: one.write_outage_s),
    Metric("reads_away_seconds", "Downtime of fresh reads through the standby VIPs.", lambda one: one.read_outage_s),
    Metric("commits_acknowledged", "Commits that were acknowledged.", lambda one: one.commits.acknowledged),
    Metric("commits_lost", "Acknowledged commits that were lost.", lambda one: one.commits.lost),
    Metric(
        "repair_seconds",
        "Time from the start of the restore until the cluster was healthy.",
        lambda one: one.restoration.restored_s,
    ),
    Metric("recovered", "1 if every promise was kept.", lambda one: float(one.recovered)),
)


def _of_part(part: str, figure: str) -> Callable[[Verdict], float | None]:
    """Return a getter of a figure of the background load; ``part`` is "before", "during" or "after" the fault."""
    return lambda one: getattr(served, figure) if (served := getattr(one.load, part, None)) else None


def _of_load(outcome: str) -> Callable[[Verdict], float | None]:
    """Return a getter of how many commits of the background load had this outcome; it gives None without a load."""
    return lambda one: getattr(one.load, outcome, None)


PARTS = {"before": "before the fault", "during": "during the fault", "after": "while the cluster was repaired"}
LOAD_METRICS = (
    *(
        Metric(f"load_{part}_{name}", f"{what} {when}.", _of_part(part, figure))
        for name, what, figure in (
            ("per_second", "Acknowledged transactions of the load per second", "per_second"),
            ("p99_seconds", "99th percentile latency", "p99_s"),
        )
        for part, when in PARTS.items()
    ),
    Metric("load_commits_acknowledged", "Commits of the load that were acknowledged.", _of_load("acknowledged")),
    Metric("load_commits_lost", "Acknowledged commits of the load that were lost.", _of_load("lost")),
    Metric("load_commits_indeterminate", "Commits of the load without an answer.", _of_load("indeterminate")),
)
"""Where a trial had a load."""

LABELS = ("run", "cluster", "instance", "fault", "target", "role", "trial")


def openmetrics(report: Report) -> str:
    """Return every figure of every trial, with its cluster, instance, fault and target as labels."""
    text: bytes = generate_latest(_Trials(report))  # type: ignore[no-untyped-call]
    return text.decode()


class _Trials(Collector):
    """The figures as ``prometheus_client`` writes them."""

    def __init__(self, report: Report) -> None:
        self.report = report

    def collect(self) -> Iterator[GaugeMetricFamily]:
        family = GaugeMetricFamily("tuchanka_run_incomplete", "1 if the run is incomplete.", labels=["run"])
        for run in self.report.runs:
            began = run.trials[0].recorded.started.t + run.wall_offset_s if run.trials else None
            family.add_metric([run.name], bool(run.gap), timestamp=began)
        yield family
        loaded = any(verdict.load for verdict in self.report.verdicts)
        for metric in (*METRICS, *(LOAD_METRICS if loaded else ())):
            unit = "seconds" if metric.name.endswith("_seconds") else ""
            family = GaugeMetricFamily(f"tuchanka_trial_{metric.name}", metric.help, labels=LABELS, unit=unit)
            for run in self.report.runs:
                for trial in run.trials:
                    value, subject = metric.value(trial.verdict), trial.verdict.subject
                    if value is not None:
                        labels = (trial.run, subject.cluster, subject.instance, subject.fault, subject.target)
                        at = trial.recorded.started.t + run.wall_offset_s
                        family.add_metric((*labels, subject.target_role, str(subject.trial)), value, timestamp=at)
            yield family


# ``junit.xml``: a test case per trial, as CI systems read it.

UNDECIDED = ("incomplete", "inconclusive")


def render_junit(verdicts: Sequence[Verdict], suite: str = "tuchanka", incomplete: str = "") -> str:
    """Return JUnit XML with an error for what is undecided, and a failure for each other trial that did not pass."""
    errors = sum(verdict.result in UNDECIDED for verdict in verdicts)
    failures = sum(not verdict.recovered for verdict in verdicts) - errors
    of_run = int(bool(incomplete))
    counts = {"tests": str(len(verdicts) + of_run), "failures": str(failures), "errors": str(errors + of_run)}
    root = ElementTree.Element("testsuites", counts)
    inside = ElementTree.SubElement(root, "testsuite", {"name": clean(suite)} | counts)
    if incomplete:
        case = ElementTree.SubElement(inside, "testcase", classname=clean(suite), name="the run is complete")
        ElementTree.SubElement(case, "error", message=clean(incomplete), type="incomplete")
    for verdict in verdicts:
        case = ElementTree.SubElement(
            inside,
            "testcase",
            classname=clean(f"{verdict.subject.cluster}.{verdict.subject.instance}"),
            name=f"trial {verdict.subject.trial}: {title(verdict)}",
            # What a CI system plots over its runs: how long writes were away.
            time=f"{verdict.service.reaction_s or 0:.3f}",
        )
        if not verdict.recovered:
            tag = "error" if verdict.result in UNDECIDED else "failure"
            failure = ElementTree.SubElement(case, tag, message=clean(verdict.problem), type=verdict.result)
            failure.text = clean("\n".join(verdict.problems))
        out = ElementTree.SubElement(case, "system-out")
        facts = [(entry.name, entry.value, entry.remark) for entry in details(verdict)]
        facts += [(f"check {entry.name}", entry.outcome, entry.detail or entry.promise) for entry in verdict.checks]
        out.text = clean("\n".join(f"{name}: {value}" + (f" ({why})" if why else "") for name, value, why in facts))
    ElementTree.indent(root)
    text: bytes = ElementTree.tostring(root, xml_declaration=True, encoding="UTF-8")
    return f"{text.decode()}\n"
