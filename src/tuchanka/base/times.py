"""Points in time as people type them. Pure."""

import re
from datetime import UTC, datetime, timedelta, tzinfo

from tuchanka.base.errors import InputError

EXAMPLES = 'use a form such as "20 minutes ago", "yesterday 14:00" or "2026-11-27T14:05:00+01:00"'
UNITS = {
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), 24 * 3600),
    **dict.fromkeys(("w", "week", "weeks"), 7 * 24 * 3600),
}
DAYS_AGO = {"today": 0, "yesterday": 1}
AMOUNT = rf"(\d+(?:\.\d+)?|an?(?= )) ?({'|'.join(UNITS)})(?![a-z])"
AGE = re.compile(rf"-?{AMOUNT}(?:,? ?(?:and )?{AMOUNT})*(?: ago)?")
TIME_OF_DAY = re.compile(
    r"(?:(?P<day>today|yesterday)(?:,| at)? )?(?P<hour>\d\d?)(?P<rest>(?::\d\d){1,2}(?:\.\d+)?|(?= ?[ap]m))"
    r" ?(?P<half>[ap]m)?(?P<utc> utc)?"
)


def parse_time(text: str, now: float, zone: tzinfo | None = None) -> datetime:
    """Return, in UTC, an age before the Unix time ``now``, a time of today or yesterday, or a date in ISO 8601.

    A time without an offset is in ``zone``, or else in this computer's time zone. A day of an age has 24 hours.

    Raises:
        InputError: the text is no time, or a change of the clocks has repeated or skipped that time.
    """
    words = " ".join(text.lower().split())
    try:
        if AGE.fullmatch(words):
            return datetime.fromtimestamp(now, UTC) - _parse_age(words)
        if match := TIME_OF_DAY.fullmatch(words):
            moment = _parse_time_of_day(match, now, UTC if match["utc"] else zone)
        else:
            moment = datetime.fromisoformat(re.sub(r"(:[\d.]+) ?(UTC|GMT)$", r"\1+00:00", words.upper()))
        first, second = (moment.replace(tzinfo=moment.tzinfo or zone, fold=fold).astimezone(UTC) for fold in (0, 1))
    except (ValueError, OverflowError) as error:
        raise InputError(f"{text!r} is not a valid time", hint=EXAMPLES, code="invalid-time") from error
    if first != second:
        what = f"{text!r} is ambiguous, because the clocks of {zone or 'this computer'} changed then"
        hint = f'pass "{first.astimezone(zone)}" or "{second.astimezone(zone)}"'
        raise InputError(what, hint=hint, code="ambiguous-time")
    return first


def _parse_age(words: str) -> timedelta:
    amounts = ((1 if count.isalpha() else float(count)) * UNITS[unit] for count, unit in re.findall(AMOUNT, words))
    return timedelta(seconds=sum(amounts))


def _parse_time_of_day(match: re.Match[str], now: float, zone: tzinfo | None) -> datetime:
    hour = int(match["hour"])
    if match["half"]:
        if not 1 <= hour <= 12:
            raise ValueError(match[0])
        hour = hour % 12 + 12 * (match["half"] == "pm")
    day = datetime.fromtimestamp(now, zone).date() - timedelta(days=DAYS_AGO[match["day"] or "today"])
    return datetime.fromisoformat(f"{day} {hour:02}{match['rest']}").replace(tzinfo=zone)
