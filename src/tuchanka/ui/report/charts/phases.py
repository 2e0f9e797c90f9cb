"""The phases of a reaction, predicted and measured: of one trial, and the medians over many. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from markupsafe import Markup

from tuchanka.measure.analysis.phases import FIRST_WRITE, PHASES, POINTS
from tuchanka.measure.analysis.verdict import PhaseSum, Verdict, is_off
from tuchanka.ui.report.charts.lanes import Scale, axis
from tuchanka.ui.report.groups import Group
from tuchanka.ui.report.wording import NONE, clean, seconds, signed, why_no_reaction
from tuchanka.ui.svg import element, group

WIDTH, RIGHT = 1000.0, 984.0
CHARACTER = 7.6
COLOURS = 12


@dataclass(frozen=True, slots=True)
class Row:
    """One phase: seconds predicted and measured, and when it was reached after the injection; a sum has no colour."""

    colour: str
    name: str
    predicted: str
    measured: str
    reached: str
    remark: str
    off: bool


@dataclass(frozen=True, slots=True)
class _Stack:
    """One bar: its phases in seconds. ``heading`` stands left of it, ``label`` next to it."""

    heading: str
    label: str
    phases: Mapping[str, float | None]


@dataclass(frozen=True, slots=True)
class _Look:
    """Where bars begin, how high one is and how far they are apart."""

    left: float
    bar: float
    gap: float


ONE = _Look(left=96.0, bar=34.0, gap=12.0)
MANY = _Look(left=330.0, bar=16.0, gap=3.0)


def colour(phase: str) -> str:
    """Return the CSS class that colours a failover phase; a phase has the same colour in every chart."""
    spare = COLOURS - len(PHASES)
    return f"p{PHASES.index(phase) if phase in PHASES else len(PHASES) + sum(map(ord, phase)) % spare}"


def names(verdict: Verdict) -> list[str]:
    """Return the names of a trial's predicted or measured failover phases, in order."""
    return list(dict.fromkeys([*(phase for phase in PHASES if phase in verdict.anatomy.seconds), *verdict.predicted]))


def rows(verdict: Verdict) -> list[Row]:
    """Return the table of a trial's predicted and measured seconds: a row per failover phase, and one for the sum."""
    table = []
    for name in names(verdict):
        predicted, measured = verdict.predicted.get(name), verdict.anatomy.seconds.get(name)
        remark = "not seen in the journals" if measured is None else _difference(predicted, measured)
        if measured is None and name == FIRST_WRITE:
            remark = why_no_reaction(verdict)
        table.append(
            Row(
                colour=colour(name),
                name=clean(name),
                predicted=seconds(predicted),
                measured=seconds(measured),
                reached=seconds(verdict.anatomy.at.get(name)),
                remark=remark,
                off=is_off(predicted, measured),
            )
        )
    table.append(
        Row(
            colour="",
            name="sum",
            predicted=seconds(verdict.predicted_s),
            measured=seconds(verdict.service.reaction_s),
            reached=NONE,
            remark=_difference(verdict.predicted_s, verdict.service.reaction_s),
            off=is_off(verdict.predicted_s, verdict.service.reaction_s),
        )
    )
    return table


def offs(groups: Sequence[Group]) -> list[tuple[Group, PhaseSum]]:
    """Return (group of trials, phase) wherever the median duration is far from the prediction; totals come first."""
    whole = [(kind, kind.anatomy.whole) for kind in groups]
    single = [(kind, phase) for kind in groups for phase in kind.anatomy.phases]
    return [(kind, phase) for kind, phase in whole + single if phase.off]


def points(verdict: Verdict) -> list[tuple[str, str]]:
    """Return the name and formatted time of each failover milestone observed in a trial, in order of time."""
    milestones = [(at, name) for name, at in verdict.anatomy.points.items() if at is not None]
    return [(clean(name), seconds(at)) for at, name in sorted(milestones)]


def median_points(groups: Sequence[Group]) -> tuple[list[str], list[tuple[Group, list[str]]]]:
    """Return a table of failover milestones: their names, and for each group of trials their median times as text."""
    names = [
        name for name in POINTS if any(trial_group.anatomy.points_s.get(name) is not None for trial_group in groups)
    ]
    rows = [
        (trial_group, [seconds(trial_group.anatomy.points_s.get(name)) for name in names]) for trial_group in groups
    ]
    return names, [row for row in rows if any(value != NONE for value in row[1])]


def bars(verdict: Verdict) -> Markup | None:
    """Draw a trial's predicted and measured failover phases as two stacked SVG bars; None without any phase."""
    both = [_Stack("", "predicted", verdict.predicted), _Stack("", "measured", verdict.anatomy.seconds)]
    return _draw(both, names(verdict), f"Phases of trial {verdict.subject.trial}, predicted and measured", ONE)


def median_bars(groups: Sequence[Group]) -> Markup | None:
    """Draw stacked SVG bars of the predicted and the median failover phases of each group of one cluster's trials.

    Return None if no phase was measured.
    """
    stacks = []
    for trial_group in groups:
        measured = {phase.phase: phase.measured_s for phase in trial_group.anatomy.phases}
        if not any(measured.values()):
            continue
        heading = f"{trial_group.key.fault} {trial_group.key.role}" + (
            f" \N{MIDDLE DOT} {trial_group.key.run}" if trial_group.key.run else ""
        )
        if trial_group.predicted_s is not None:
            stacks.append(
                _Stack(heading, "predicted", {phase.phase: phase.predicted_s for phase in trial_group.anatomy.phases})
            )
            heading = ""
        stacks.append(_Stack(heading, f"measured ({len(trial_group.trials)})", measured))
    if not stacks:
        return None
    title = f"Phases of the reactions of {groups[0].key.cluster}, predicted and measured"
    longest = max(len(stack.heading) + len(stack.label) for stack in stacks)
    look = replace(MANY, left=max(MANY.left, longest * CHARACTER + 24))
    return _draw(stacks, group_names(groups), title, look)


def group_names(groups: Iterable[Group]) -> list[str]:
    """Return the names of all failover phases in these groups of trials, the standard phases first and in order."""
    present = dict.fromkeys(phase.phase for trial_group in groups for phase in trial_group.anatomy.phases)
    return [*(phase for phase in PHASES if phase in present), *(phase for phase in present if phase not in PHASES)]


def _draw(stacks: Sequence[_Stack], order: Sequence[str], title: str, look: _Look) -> Markup | None:
    """Draw an SVG chart with a stacked bar of failover phases per stack, and a time axis; None if all are empty.

    ``order`` is the order of the phases within a bar, and ``look`` has the bars' geometry.
    """
    longest = max(sum(value or 0.0 for value in stack.phases.values()) for stack in stacks)
    if longest <= 0:
        return None
    x = Scale(0.0, longest * 1.04, look.left, RIGHT)
    parts: list[Markup] = []
    y = 4.0
    for stack in stacks:
        if stack.heading:
            y += look.gap if parts else 0.0
            parts.append(element("text", clean(stack.heading), x=4.0, y=y + look.bar / 2 + 4, class_="lane"))
        parts.append(_bar(stack, order, x, y, look))
        y += look.bar + look.gap
    return element(
        "svg",
        element("title", clean(title)),
        *parts,
        axis(x, y, unit=" s"),
        viewBox=f"0 0 {WIDTH:.0f} {y + 24:.0f}",
        class_="phases",
        role="img",
    )


def _bar(stack: _Stack, order: Sequence[str], x: Scale, y: float, look: _Look) -> Markup:
    """Draw one labelled SVG bar at ``y``, with a coloured segment for each failover phase in ``order``."""
    middle = y + look.bar / 2 + 4
    parts = [element("text", stack.label, x=look.left - 10, y=middle, class_="lane light end")]
    begin = 0.0
    for name in order:
        length = stack.phases.get(name)
        if not length:
            continue
        left, right = x(begin), x(begin + length)
        wide = max(right - left - 1.5, 0.8)
        figure = seconds(length)
        hint = element("title", clean(f"{name} {figure}"))
        parts.append(element("rect", hint, x=left, y=y, width=wide, height=look.bar, class_=colour(name)))
        text = clean(name) if right - left > (len(name) + 7) * CHARACTER else ""
        if text or right - left > len(figure) * CHARACTER + 6:
            parts.append(element("text", f"{text} {figure}".strip(), x=left + 6, y=middle))
        begin += length
    return group(parts, class_="stack")


def _difference(predicted: float | None, measured: float | None) -> str:
    return "" if predicted is None or measured is None else signed(measured - predicted)
