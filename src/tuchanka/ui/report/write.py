"""Writes the report's files, each whole or not at all."""

import json
from collections.abc import Iterable, Sequence
from pathlib import Path

from tuchanka.base.files import write_atomically
from tuchanka.measure.events.kinds import Event
from tuchanka.node.events.rules import EventRule
from tuchanka.ui.report.export import openmetrics, otlp, render_junit, trace_events
from tuchanka.ui.report.html import render_html
from tuchanka.ui.report.markdown import render_markdown
from tuchanka.ui.report.runs import Report, run_of
from tuchanka.ui.report.summary import summary
from tuchanka.ui.report.wording import clean


def write_reports(out: Path, events: Iterable[Event], rules: Sequence[EventRule]) -> Report:
    """Write the files of one run into its folder ``out``, beside its history; return the report.

    ``rules`` say what the lines of its journals mean.

    Raises:
        HostError: a file can't be written.
    """
    report = Report(out, (run_of(events, out, rules),))
    write(report)
    return report


def write(report: Report) -> None:
    """Write the summaries, ``report.html``, ``junit.xml``, ``metrics.txt``, ``client.log`` and ``traces``.

    Raises:
        HostError: a file can't be written.
    """
    suite = next((run.started.lab for run in report.runs if run.started), "tuchanka")
    content = summary(report)
    write_atomically(report.out / "summary.json", f"{json.dumps(content, indent=2)}\n")
    write_atomically(report.out / "summary.md", render_markdown(report))
    write_atomically(report.out / "report.html", clean(render_html(report)))
    write_atomically(report.out / "junit.xml", render_junit(report.verdicts, suite, report.incomplete))
    write_atomically(report.out / "metrics.txt", clean(openmetrics(report)))
    if log := [line for trial in report.trials for line in trial.recorded.application_log]:
        write_atomically(report.out / "client.log", "".join(f"{clean(line)}\n" for line in log))
    traces = report.out / "traces"
    traces.mkdir(exist_ok=True)
    for run in report.runs:
        for trial in run.trials:
            name = f"trial-{trial.verdict.subject.trial}"
            write_atomically(traces / f"{name}.json", json.dumps(trace_events(trial)))
            write_atomically(traces / f"{name}.otlp.json", json.dumps(otlp(run, trial)))
