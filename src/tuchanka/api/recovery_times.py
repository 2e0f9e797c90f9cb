"""Reads the time of a recovery, and tells the user what a relative time stands for."""

import re
import time
from datetime import datetime
from zoneinfo import ZoneInfo

from tuchanka.api.call import Call
from tuchanka.base.durations import format_duration
from tuchanka.base.times import parse_time


def read_recovery_time(call: Call, text: str | None, timezone: str) -> datetime | None:
    """Return the time of ``--at``, if there is one; a time without an offset is in the topology's ``timezone``."""
    if text is None:
        return None
    now, zone = time.time(), ZoneInfo(timezone)
    moment = parse_time(text, now, zone)
    if re.match(r"\s*\d{4}-", text):  # a date needs no explanation
        return moment
    age_s = now - moment.timestamp()
    age = f"{format_duration(age_s)} ago" if age_s >= 0 else "in the future"
    call.frontend.inform(f"{text!r} is {moment.astimezone(zone):%a %Y-%m-%d %H:%M:%S %Z}, {age}")
    return moment
