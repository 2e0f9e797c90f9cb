"""Durations, for people."""


def format_duration(seconds: float) -> str:
    """Return a duration like ``40 s``, ``7 min``, ``2 h`` or ``3 h 20 min``; the shortest is ``1 s``."""
    if seconds < 120:
        return f"{max(seconds, 1):.0f} s"
    hours, minutes = divmod(round(seconds / 60), 60)
    if not hours:
        return f"{minutes} min"
    return f"{hours} h {minutes} min" if minutes else f"{hours} h"
