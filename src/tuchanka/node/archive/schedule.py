"""When a backup or a check of the archive is due. Pure."""

from dataclasses import dataclass
from datetime import datetime, time
from zoneinfo import ZoneInfo

DAY_S = 86400


@dataclass(frozen=True, slots=True)
class Schedule:
    """A time of day ``at``, such as ``02:00``, in a time ``zone``; without ``at``, only the intervals count."""

    at: str = ""
    zone: str = "UTC"

    def is_due(self, interval_s: int, began: float, ended: float, now: float) -> bool:
        """Say whether to repeat the work that last ran from ``began`` to ``ended``; a missed run is made up for.

        The time of day applies to intervals of a day or more, and rounds them down to whole days.
        """
        if not self.at or interval_s < DAY_S:
            return now - ended >= interval_s
        return self._count_days(now) - self._count_days(began) >= interval_s // DAY_S

    def _count_days(self, moment: float) -> int:
        """Number the days so that each begins at the time of day, also if a change of the clocks skips that time."""
        local = datetime.fromtimestamp(moment, ZoneInfo(self.zone))
        return local.toordinal() - (local.time() < time.fromisoformat(self.at))


ANY_TIME = Schedule()
