"""A run for other people's tools: every figure is there, and every span where it belongs in time."""

from pathlib import Path

from tests.measure.analysis.forged import INJECTED, power_loss
from tests.measure.analysis.forged_load import RATE, acknowledged, under_load
from tuchanka.stacks.pacemaker.observe.event_rules import EVENT_RULES as RULES
from tuchanka.ui.report.export import LOAD_METRICS, METRICS, openmetrics, otlp, spans, trace_events
from tuchanka.ui.report.runs import Report, run_of

RUN = run_of(power_loss(), Path("nowhere"), RULES)
(TRIAL,) = RUN.trials


def test_every_figure_of_a_trial_is_a_sample_with_its_time() -> None:
    lines = openmetrics(Report(Path(), (RUN,))).splitlines()
    samples = [line for line in lines if line.startswith("tuchanka_trial_")]
    assert len(samples) == len(METRICS)
    assert samples[0].startswith("tuchanka_trial_writes_away_seconds{")
    assert 'fault="power-off",instance="krogan2"' in samples[0]
    assert float(samples[0].split()[-1]) == TRIAL.recorded.started.t + RUN.wall_offset_s
    assert lines[-1] == "# EOF"


def test_a_load_has_its_figures_too() -> None:
    run = run_of(under_load(acknowledged), Path("nowhere"), RULES)
    lines = openmetrics(Report(Path(), (run,))).splitlines()
    samples = {line.partition("{")[0]: float(line.split()[-2]) for line in lines if not line.startswith("#")}
    assert len(samples) == 1 + len(METRICS) + len(LOAD_METRICS)
    assert samples["tuchanka_trial_load_before_per_second"] == RATE
    assert samples["tuchanka_trial_load_during_p99_seconds"] == 8
    assert samples["tuchanka_trial_load_commits_lost"] == 0


def test_the_phases_lie_within_the_trial_one_after_the_other() -> None:
    whole, *inside = spans(TRIAL)
    names = [one.name for one in inside]
    assert {"detected", "fenced", "promoted", "restore"} <= {*names}
    phases = inside[names.index("detected") : names.index("restore")]
    assert phases[0].begin == INJECTED
    assert [one.begin for one in phases[1:]] == [one.end for one in phases[:-1]]
    assert all(whole.begin <= one.begin <= one.end <= whole.end for one in inside)


def test_a_trace_has_every_span_and_every_beat() -> None:
    events = trace_events(TRIAL)["traceEvents"]
    assert [one["name"] for one in events if one["ph"] == "X"] == [one.name for one in spans(TRIAL)]
    acknowledged = [one["args"]["value"] for one in events if one["name"] == "writes acknowledged"]
    assert len(acknowledged) == len(TRIAL.recorded.writes)
    assert 0 < sum(acknowledged) < len(acknowledged)
    assert all(one["ts"] >= 0 for one in events if "ts" in one)


def test_open_telemetry_gets_one_trace_with_the_trial_as_the_parent() -> None:
    (resource,) = otlp(RUN, TRIAL)["resourceSpans"]
    whole, *inside = resource["scopeSpans"][0]["spans"]
    assert {one["parentSpanId"] for one in inside} == {whole["spanId"]}
    assert "parentSpanId" not in whole
    assert (len(whole["traceId"]), len(whole["spanId"])) == (32, 16)
    assert int(whole["startTimeUnixNano"]) == round((TRIAL.recorded.started.t + RUN.wall_offset_s) * 1e9)
    assert otlp(RUN, TRIAL) == otlp(RUN, TRIAL)
