"""Converts the events that earlier versions have recorded. A field that they lack needs no step, only a default."""

from collections.abc import Sequence
from dataclasses import replace

from tuchanka.measure.events.drill import DrillStarted
from tuchanka.measure.events.kinds import CampaignPlanned, Clock, Event, RunStarted, TrialEnded

UNRECORDED_S = 15.0
"""How long a campaign may have run after its last event: it judges the trial before it looks at the time."""


def upgrade_event(event: Event) -> Event:
    """Return a recorded event as this version would have written it."""
    if isinstance(event, TrialEnded) and event.problem == "interrupted":  # the first version had only this word
        return replace(event, interrupted=True)
    if isinstance(event, DrillStarted) and event.note.startswith("This tests the client, not an HA stack"):
        return replace(event, is_simulated=True)  # up to 0.4.0, only the note said so
    return event


def is_complete_without_event(events: Sequence[Event]) -> bool:
    """Whether a version without ``RunCompleted`` (up to 0.4.0) has recorded a run that used up its plan or time."""
    if any(isinstance(event, RunStarted) and event.records_completion for event in events):
        return False
    plan = next((event for event in events if isinstance(event, CampaignPlanned)), None)
    ended = {event.trial for event in events if isinstance(event, TrialEnded)}
    if plan is None or len(ended) >= len(plan.trials):
        return True
    sessions: list[tuple[float, float]] = []
    for event in events:
        if isinstance(event, RunStarted):
            sessions.append((event.t, event.t))
        elif sessions and not isinstance(event, Clock):  # a resumed run records its clock before its start
            sessions[-1] = sessions[-1][0], max(sessions[-1][1], event.t)
    used_s = sum(end - begin for begin, end in sessions)
    return plan.duration_s is not None and used_s + UNRECORDED_S >= plan.duration_s
