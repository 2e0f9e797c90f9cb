"""The recorded runs of all supported versions open whole."""

import json
from pathlib import Path

import pytest

from tests.measure.analysis.forged import power_loss
from tests.migrations.versions import LABS, unpack_stored
from tuchanka.measure.events.history import FILE, to_json
from tuchanka.measure.events.kinds import TrialEnded
from tuchanka.migrations import topology as topology_migration
from tuchanka.stacks.pacemaker.observe.event_rules import EVENT_RULES
from tuchanka.trials.campaign.history import load_history, load_recorded_topology
from tuchanka.ui.report.runs import TOPOLOGY, read_report


def is_contained(old: object, new: object) -> bool:
    """Return whether ``new`` has every value of ``old``; its tables may have further keys."""
    if isinstance(old, dict) and isinstance(new, dict):
        return all(key in new and is_contained(value, new[key]) for key, value in old.items())
    return old == new


@pytest.mark.parametrize("commit", LABS)
def test_every_kind_of_event_keeps_its_values(tmp_path: Path, commit: str):
    file = unpack_stored(commit, "run", tmp_path) / FILE
    for line, event in zip(file.read_text().splitlines(), load_history(file), strict=True):
        assert is_contained(json.loads(line), json.loads(to_json(event))), line


@pytest.mark.parametrize("commit", LABS)
def test_a_report_has_the_trial_and_the_topology(tmp_path: Path, commit: str):
    (run,) = read_report([unpack_stored(commit, "run", tmp_path)], tmp_path, ()).runs
    assert len(run.trials) == 1
    assert run.topology is not None


@pytest.mark.parametrize("commit", LABS)
def test_a_run_does_not_fail_checks_that_its_version_never_made(tmp_path: Path, commit: str):
    file = unpack_stored(commit, "run", tmp_path) / FILE
    known = {event["kind"]: event.keys() for event in map(json.loads, file.read_text().splitlines())}
    events = [json.loads(to_json(event)) for event in power_loss()]
    as_recorded = (
        {key: event[key] for key in known[event["kind"]] & event.keys()} for event in events if event["kind"] in known
    )
    file.write_text("".join(f"{json.dumps(event)}\n" for event in as_recorded))
    report = read_report([file.parent], tmp_path, EVENT_RULES)
    assert report.result == ("inconclusive" if commit == "29583c3" else "passed")  # it logged no stops
    assert {check.outcome for check in report.verdicts[0].checks} <= {"kept", "not checked"}


def test_a_trial_that_names_its_interruption_only_as_a_problem_was_interrupted(tmp_path: Path):
    (tmp_path / FILE).write_text('{"kind":"trial-ended","t":1.0,"trial":1,"problem":"interrupted"}\n')
    assert load_history(tmp_path / FILE) == [TrialEnded(1.0, 1, "interrupted", interrupted=True)]


@pytest.mark.parametrize(
    ("note", "is_simulated"),
    [("This tests the client, not an HA stack: the failover is simulated.", True), ("", False)],
)
def test_a_run_of_try_is_recognised_by_its_note(tmp_path: Path, note: str, is_simulated: bool):
    event = {"kind": "drill-started", "t": 1.0, "user": "dba", "host": "desk", "note": note}
    (tmp_path / FILE).write_text(json.dumps(event) + "\n")
    assert [drill.is_simulated for drill in load_history(tmp_path / FILE)] == [is_simulated]


def test_the_topology_of_a_run_is_migrated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(topology_migration, "TEXT_STEPS", (lambda text: text.replace("removed = 1\n", ""),))
    file = unpack_stored(LABS[0], "run", tmp_path) / TOPOLOGY
    file.write_text(f"removed = 1\n{file.read_text()}")
    assert load_recorded_topology(file) is not None
