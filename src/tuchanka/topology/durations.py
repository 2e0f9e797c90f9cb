"""Durations as administrators write them: ``90s``, ``4 hours`` or ``1h30m``. Pure."""

import re

from tuchanka.topology.matching import require_text

_SECONDS = {"s": 1, "m": 60, "h": 3600, "d": 86400, "w": 7 * 86400}
_PART = re.compile(r"([0-9]{1,6}) ?((?:second|sec|minute|min|hour|hr|day|week)s?|[smhdw])")
DURATION = re.compile(rf"(?=[1-9]){_PART.pattern}( ?{_PART.pattern}){{0,4}}")


def read_wait(value: object) -> int:
    """Return the seconds of a duration that may be ``0s``, or raise ``ValueError(what, hint)``."""
    return 0 if value == "0s" else read_duration(value)


def read_duration(value: object) -> int:
    """Return the seconds of a duration such as "1h30m", or raise ``ValueError(what, hint)``."""
    text = require_text(value)
    if not DURATION.fullmatch(text):
        raise ValueError(
            "isn't a duration", 'use whole numbers with their units, such as "60s", "1h30m" or "14 days"'
        )
    return sum(int(number) * _SECONDS[unit[0]] for number, unit in _PART.findall(text))
