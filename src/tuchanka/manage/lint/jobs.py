"""Jobs that the instance's pg_cron can't run, or never would. Pure."""

from collections.abc import Iterator

from tuchanka.base.errors import Problem
from tuchanka.topology.remarks import instance_key
from tuchanka.topology.types import Topology

# Debian has pg_cron 1.4 for PostgreSQL 15; intervals, time zones and the last day of a month came with 1.5.
NEWER_SINCE = 16
UTC = ("Etc/UTC", "UTC", "Etc/GMT", "GMT")
MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
DAYS = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
FIELDS = (("minute", 0, 59), ("hour", 0, 23), ("day", 1, 31), ("month", 1, 12), ("weekday", 0, 7))
NAMES = {"month": dict(zip(MONTHS, range(1, 13), strict=True)), "weekday": dict(zip(DAYS, range(7), strict=True))}
LONGEST = {2: 29, 4: 30, 6: 30, 9: 30, 11: 30}
"""Months that have no 31st day."""


def schedules_are_known(topology: Topology) -> Iterator[Problem]:
    """Report job schedules that are invalid, never due, or need a newer pg_cron than the instance has."""
    for cluster in topology.clusters:
        for instance in cluster.instances:
            for index, job in enumerate(instance.jobs):
                if objection := _objection(job.schedule, instance.postgresql):
                    yield Problem(f"{instance_key(cluster, instance)}.jobs[{index}].schedule", *objection)
            if instance.jobs and instance.postgresql < NEWER_SINCE and topology.timezone not in UTC:
                what = (
                    f"pg_cron for PostgreSQL {instance.postgresql} interprets schedules in UTC, not in the "
                    "topology's time zone"
                )
                yield Problem(f"{instance_key(cluster, instance)}.jobs", what, "specify the hours in UTC", "warning")


def _objection(schedule: str, version: int) -> tuple[str, str] | None:
    """Return what is wrong with a pg_cron schedule and what to write instead, or None if it is valid."""
    seconds = schedule.endswith(("second", "seconds"))
    if (seconds or " $ " in schedule) and version < NEWER_SINCE:
        what = "seconds" if seconds else "the last day of a month"
        return f"pg_cron for PostgreSQL {version} does not support {what}", 'use five fields, such as "* * * * *"'
    if schedule.startswith("0 second"):
        return "the job would run continuously", 'use "1 second" or more'
    return None if seconds or schedule.startswith("@") else _never(schedule.split())


def _never(fields: list[str]) -> tuple[str, str] | None:
    """Return why five crontab(5) fields are invalid or never due, and a hint; None if they are fine."""
    times: dict[str, set[int]] = {"day": set()}
    for (field, least, most), text in zip(FIELDS, fields, strict=True):
        for part in text.split(",") if (field, text) != ("day", "$") else ():
            first, last, step = _range(part, field, least, most)
            if first is None or last is None or step == 0:
                hint = f"use {least} to {most}, a step such as */5, or a range such as 1-5"
                return f"{part!r} is not a valid {field}", hint
            if first > last:
                return f"the range {part!r} ends before it begins", f"use {first}-{most},{least}-{last}"
            times.setdefault(field, set()).update(range(first, last + 1, step))
    # Where days of the week are named, too, it runs on either.
    if fields[-1] == "*" and min(times["day"], default=1) > max(LONGEST.get(month, 31) for month in times["month"]):
        return "there is no such day", "use a day that exists in that month"
    return None


def _range(part: str, field: str, least: int, most: int) -> tuple[int | None, int | None, int]:
    """Parse a cron item (``*``, ``5``, ``1-5/2``) into first, last and step; None or step 0 means invalid.

    Source: ``get_range`` in pg_cron's src/entry.c.
    """
    whole, slash, step = part.partition("/")
    begin, dash, end = (str(least), "-", str(most)) if whole == "*" else whole.partition("-")
    if slash and not (dash and step.isdigit()):
        return None, None, 0
    first, last = (_number(bound, field, least, most) for bound in (begin, end if dash else begin))
    return first, last, int(step or 1)


def _number(text: str, field: str, least: int, most: int) -> int | None:
    """Return the value of a cron field's number or name, such as "jan"; None if it is invalid or out of range."""
    number = NAMES.get(field, {}).get(text.lower(), int(text) if text.isdigit() else -1)
    return number if least <= number <= most else None
