"""What is reported on: runs, each with its trials and what is known of where it came from."""

import os
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from tuchanka.base.durations import format_duration
from tuchanka.base.errors import InputError
from tuchanka.measure.analysis.checks.catalogue import NO_END
from tuchanka.measure.analysis.trial_record import TrialRecord, trial_records
from tuchanka.measure.analysis.verdict import RESULTS, Verdict, judge_trial
from tuchanka.measure.events.history import FILE
from tuchanka.measure.events.kinds import CampaignPlanned, Clock, Event, RunStarted, TrialStarted
from tuchanka.node.events.rules import EventRule
from tuchanka.topology.remarks import counted
from tuchanka.topology.types import Topology
from tuchanka.trials.campaign.history import has_completed, load_recorded_topology, stream_history
from tuchanka.ui.report.other_systems import OtherSystem

TOPOLOGY, EVIDENCE = "topology.toml", "evidence"
Note = Callable[[str], object]
"""Is told how far the work has come."""


@dataclass(frozen=True, slots=True)
class ReportedTrial:
    """One trial: what was recorded of it, and the verdict, whose number is unique within the report.

    ``run`` is the name of the run it comes from, ``own`` its number there, ``evidence`` the files kept of it.
    """

    run: str
    own: int
    recorded: TrialRecord
    verdict: Verdict
    evidence: tuple[Path, ...] = ()


@dataclass(frozen=True, slots=True)
class Run:
    """One measured run. ``began`` is when, in words; ``topology`` None where it isn't beside the history.

    ``wall_offset_s`` added to a monotonic time gives seconds since 1970. ``gap`` says how far an incomplete run came;
    it is empty for a complete run.
    """

    name: str
    started: RunStarted | None
    began: str
    topology: Topology | None
    trials: tuple[ReportedTrial, ...]
    wall_offset_s: float = 0.0
    gap: str = ""


@dataclass(frozen=True, slots=True)
class Report:
    """One run, or several: pooled, or (``compare``) each beside the first. ``out`` is the folder it is written to.

    ``other_systems`` are figures that were measured elsewhere, to be shown beside these.
    """

    out: Path
    runs: tuple[Run, ...]
    compare: bool = False
    other_systems: tuple[OtherSystem, ...] = ()

    @property
    def labs(self) -> tuple[str, ...]:
        """The labs that were measured."""
        return tuple(dict.fromkeys(run.started.lab for run in self.runs if run.started))

    @property
    def trials(self) -> tuple[ReportedTrial, ...]:
        """All trials, in order of their numbers."""
        return tuple(trial for run in self.runs for trial in run.trials)

    @property
    def verdicts(self) -> tuple[Verdict, ...]:
        """The verdict on each trial."""
        return tuple(trial.verdict for trial in self.trials)

    @property
    def incomplete(self) -> str:
        """Which runs are incomplete and how far they came, as every output says it; empty if all are complete."""
        return "; ".join(f"{run.name or 'the run'} is incomplete ({run.gap})" for run in self.runs if run.gap)

    @property
    def result(self) -> str:
        """The worst result of a trial or run; "passed" only if every run is complete, and every trial has passed."""
        results = [verdict.result for verdict in self.verdicts if not verdict.recovered]
        if self.incomplete or not self.trials:
            results.append("incomplete")
        return max(results, key=RESULTS.index, default="passed")


def read_report(
    folders: Sequence[Path],
    out: Path,
    rules: Sequence[EventRule],
    *,
    compare: bool = False,
    other_systems: tuple[OtherSystem, ...] = (),
    note: Note = str,
) -> Report:
    """Read the runs in ``folders`` into a report for the directory ``out``; ``rules`` classify journal lines.

    Raises:
        InputError: a folder holds no history that can be read, or no trial.
    """
    names = _names(folders)
    runs: list[Run] = []
    for folder, name in zip(folders, names, strict=True):
        events = read_events(folder / FILE, note)
        first = 1 + sum(len(run.trials) for run in runs)
        runs.append(run_of(events, folder, rules, name=name, first=first, note=note))
    return Report(out, tuple(runs), compare, other_systems)


def read_events(file: Path, note: Note = str) -> list[Event]:
    """Read a history file, with progress to ``note``; raise ``InputError`` if it is unreadable or has no trial."""
    events = []
    for event in stream_history(file):
        events.append(event)
        if isinstance(event, TrialStarted):
            note(f"reading trial {event.trial} of {file.absolute().parent.name}")
    if not any(isinstance(event, TrialStarted) for event in events):
        hint = "specify the directory of another run"
        raise InputError("contains no trial", where=str(file), hint=hint, code="no-trial")
    return events


def run_of(
    events: Iterable[Event],
    folder: Path,
    rules: Sequence[EventRule],
    *,
    name: str = "",
    first: int | None = None,
    note: Note = str,
) -> Run:
    """Split a run's events into trials and judge each; the trials are renumbered from ``first``, if given.

    ``folder`` has the run's evidence and topology, ``rules`` classify journal lines, and ``note`` gets progress
    messages.
    """
    history = tuple(events)
    trials = []
    note(f"sorting {len(history)} events into trials")
    records = trial_records(history)
    for index, recorded in enumerate(records):
        note(f"judging trial {index + 1} of {len(records)}")
        verdict = judge_trial(recorded, rules)
        own = verdict.subject.trial
        subject = replace(verdict.subject, trial=own if first is None else first + index)
        evidence = _files(folder / EVIDENCE / f"trial-{own}")
        trials.append(ReportedTrial(name, own, recorded, replace(verdict, subject=subject), evidence))
    clock = next((event for event in history if isinstance(event, Clock)), None)
    return Run(
        name=name,
        started=next((event for event in history if isinstance(event, RunStarted)), None),
        began=_wall_clock(clock) if clock else "",
        topology=load_recorded_topology(folder / TOPOLOGY),
        trials=tuple(trials),
        wall_offset_s=clock.wall - clock.t if clock else 0.0,
        gap=_describe_gap(history, records),
    )


def _describe_gap(events: Sequence[Event], trials: Sequence[TrialRecord]) -> str:
    """Describe how far an incomplete run got, such as "3 of 5 trials"; return "" for a complete run."""
    done = sum(trial.is_complete for trial in trials)
    if has_completed(events) and done == len(trials):
        return ""
    plan = next((event for event in events if isinstance(event, CampaignPlanned)), None)
    if plan and plan.duration_s and not plan.rounds:
        return f"{counted(done, 'trial')} of a campaign of {format_duration(plan.duration_s)}"
    if plan and done < len(plan.trials):
        return f"{done} of {counted(len(plan.trials), 'trial')}"
    return "interrupted" if trials and trials[-1].ended and trials[-1].ended.interrupted else NO_END


def _names(folders: Sequence[Path]) -> list[str]:
    """Return a short, distinct name for each run's directory ("" for one run); refuse to count a run twice."""
    if len(folders) == 1:
        return [""]
    absolute = [folder.resolve() for folder in folders]
    twice = next((folder for folder in absolute if absolute.count(folder) > 1), None)
    if twice is not None:
        raise InputError("is given twice", where=str(twice), hint="specify each run once", code="duplicate-run")
    common = os.path.commonpath(absolute)
    names = [folder.name for folder in absolute]
    return names if len(set(names)) == len(names) else [os.path.relpath(folder, common) for folder in absolute]


def _files(folder: Path) -> tuple[Path, ...]:
    return tuple(sorted(path for path in folder.rglob("*") if path.is_file()))


def _wall_clock(clock: Clock) -> str:
    """Return when the run began, as text in UTC; empty if the clock's time is not valid."""
    try:
        return f"{datetime.fromtimestamp(clock.wall, UTC):%Y-%m-%d %H:%M} UTC"
    except ValueError, OverflowError, OSError:
        return ""
