"""Converts the events that earlier versions have recorded. A field that they lack needs no step, only a default."""

from dataclasses import replace

from tuchanka.measure.events.drill import DrillStarted
from tuchanka.measure.events.kinds import Event, TrialEnded


def upgrade_event(event: Event) -> Event:
    """Return a recorded event as this version would have written it."""
    if isinstance(event, TrialEnded) and event.problem == "interrupted":  # the first version had only this word
        return replace(event, interrupted=True)
    if isinstance(event, DrillStarted) and event.note.startswith("This tests the client, not an HA stack"):
        return replace(event, is_simulated=True)  # up to 0.4.0, only the note said so
    return event
