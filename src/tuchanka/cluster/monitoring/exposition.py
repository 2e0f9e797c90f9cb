"""Metrics and alarms for a monitoring system, with the standard library alone. Pure."""

import json
from collections.abc import Iterable, Sequence
from xml.etree.ElementTree import ParseError

from tuchanka.base.errors import TuchankaError
from tuchanka.cluster.alarms import HELP, Judged, Metric, judge_alarms

UNREADABLE = (TuchankaError, OSError, ValueError, LookupError, TypeError, AttributeError, ParseError)
"""The exceptions raised when a cluster can't be queried, or its answer can't be parsed."""


def as_figures(found: Iterable[Judged]) -> tuple[Metric, ...]:
    """Return a ``tuchanka_alarm`` gauge for each alarm, so that a monitoring system needs no rules of ours."""
    return tuple(
        Metric(
            "tuchanka_alarm",
            {
                "cluster": verdict.cluster,
                "about": verdict.about,
                "alarm": verdict.alarm.name,
                "severity": verdict.alarm.severity,
                "after": str(verdict.alarm.seconds),
                "says": verdict.alarm.says,
            },
            float(verdict.on),
        )
        for verdict in found
    )


def with_alarms(found: Sequence[Metric]) -> tuple[Metric, ...]:
    """Return the metrics, followed by a ``tuchanka_alarm`` gauge (1 if active) for each alarm rule on them."""
    return (*found, *as_figures(judge_alarms(found)))


def format_metrics(figures: Sequence[Metric], node: str) -> str:
    """Return Prometheus's text format. The label ``seen_by`` keeps the series of two nodes apart."""
    lines: list[str] = []
    for name, meaning in HELP.items():
        if family := [figure for figure in figures if figure.name == name]:
            lines += (f"# HELP {name} {meaning}", f"# TYPE {name} gauge")
        for figure in family:
            pairs = (figure.labels | {"seen_by": node}).items()
            labels = ",".join(f"{label}={json.dumps(value, ensure_ascii=False)}" for label, value in pairs)
            lines.append(f"{name}{{{labels}}} {float(figure.value)}")
    return "".join(f"{line}\n" for line in lines)
