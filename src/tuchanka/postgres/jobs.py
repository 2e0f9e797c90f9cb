"""What pg_cron runs, how that went, and what it missed: it never makes up for a run that a failover left out.

Source: pg_cron: its README, ``entry.c`` and ``job_metadata.c`` for schedules, ``pg_cron.c`` for when a run begins.
"""

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta, tzinfo
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from tuchanka.base.runner import Runner
from tuchanka.node.postgres.psql import ANSWER_S, psql

DAY = timedelta(days=1)
# A run begins within the minute that it is due in; one that has to wait begins when the run before it has ended.
GRACE = timedelta(minutes=1)
AT_ONCE = timedelta(seconds=10)
SECONDS = re.compile(r"\s*([0-9]+)\s*seconds?\s*", re.IGNORECASE)
SHORT = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
AT_START = ("@reboot", "@restart")
# pg_settings has no setting that only stands in the configuration: before 1.5, pg_cron reads schedules in GMT.
QUERY = """
select json_build_object(
 'name', coalesce(jobname, 'job ' || jobid), 'schedule', schedule, 'database', database, 'active', active,
 'zone', coalesce((select setting from pg_settings where name = 'cron.timezone'), 'UTC'),
 'before', coalesce(before, false), 'starts', coalesce(starts, '[]'), 'ends', coalesce(ends, '[]'),
 'failed', coalesce(failed, 0), 'last', newest.status, 'words', coalesce(runs.words, newest.words))
from cron.job left join (
  select jobid, bool_or(not today) before,
   json_agg(extract(epoch from start_time) order by start_time) filter (where today) starts,
   json_agg(extract(epoch from ended) order by start_time) filter (where today) ends,
   count(*) filter (where today and status = 'failed') failed,
   (array_agg(return_message order by start_time desc) filter (where today and status = 'failed'))[1] words
  from cron.job_run_details,
   lateral (select coalesce(end_time, case status when 'failed' then start_time end)) a(ended),
   lateral (select coalesce(ended, now()) > now() - interval '1 day') b(today)
  where start_time is not null group by jobid) runs using (jobid)
 left join lateral (
  select status, case status when 'failed' then return_message end words
  from cron.job_run_details run where run.jobid = job.jobid order by runid desc limit 1) newest on true
 order by jobid;
"""


@dataclass(frozen=True, slots=True)
class JobStatus:
    """One job in the last 24 hours. ``last`` is how the latest run ended, ``words`` what the latest failure said.

    ``missed`` are the times at which it was due and didn't begin; ``stuck`` says that its latest run is one of those,
    or failed, or that its state is unknown: ``problem`` says why.
    """

    instance: str
    name: str
    schedule: str
    database: str
    active: bool
    runs: int
    failed: int
    last: str
    words: str
    missed: tuple[datetime, ...]
    stuck: bool
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Run:
    """When a run began, and when it ended, if it has."""

    start: datetime
    end: datetime | None = None


async def jobs(
    primary: Runner, port: int, instance: str, zone: tzinfo, *, timeout: float = ANSWER_S
) -> tuple[JobStatus, ...]:
    """Ask the primary of an instance that has pg_cron; ``zone`` is that of the times that are returned."""
    return read_jobs((await psql(primary, port, QUERY, timeout=timeout)).stdout, instance, datetime.now(zone))


def read_jobs(text: str, instance: str, now: datetime) -> tuple[JobStatus, ...]:
    """Read what ``QUERY`` answered, a job from each line: one that can't be read hides no other. Pure."""
    return tuple(_read(line, instance, now) for line in text.splitlines() if line.strip())


def _read(line: str, instance: str, now: datetime) -> JobStatus:
    try:
        kept = json.loads(line)
        told = [str(kept[key] or "") for key in ("name", "schedule", "database", "last", "words")]
        times = zip(kept["starts"], kept["ends"], strict=True)
        runs = [Run(_time(start, now), None if end is None else _time(end, now)) for start, end in times]
        active, failed, zone, before = bool(kept["active"]), int(kept["failed"]), kept["zone"], kept["before"]
    except (ValueError, KeyError, TypeError):
        problem = f"can't be read: {line[:60]}"
        return JobStatus(instance, "?", "", "", True, 0, 0, "", "", (), stuck=True, problem=problem)
    name, schedule, database, last, words = told
    left_out: tuple[datetime, ...] = ()
    problem = ""
    if before:
        # What was due since a day ago, and not since the first run of this day.
        runs.insert(0, Run(now - DAY, now - DAY))
    try:
        left_out = missed(schedule, runs, now, ZoneInfo(zone)) if active else ()
    except (CronSimError, ValueError, KeyError) as error:
        problem = f"its schedule can't be read: {error}"
    stuck = active and (last == "failed" or bool(problem or (left_out and left_out[-1] > runs[-1].start)))
    ran = len(runs) - bool(before)
    return JobStatus(instance, name, schedule, database, active, ran, failed, last, words, left_out, stuck, problem)


def _time(seconds: float, now: datetime) -> datetime:
    return datetime.fromtimestamp(seconds, now.tzinfo)


def stuck(jobs: Iterable[JobStatus]) -> int:
    """Return how many jobs need attention."""
    return sum(job.stuck for job in jobs)


def missed(schedule: str, runs: Sequence[Run], now: datetime, zone: tzinfo) -> tuple[datetime, ...]:
    """Return when a job was due between its first run and now, and didn't begin; ``runs`` are in order. Pure.

    A job that is due while it runs has to wait, and has missed nothing. The schedule is read in the ``zone``.

    Raises:
        CronSimError: it is none.
    """
    if not runs:
        return ()
    if seconds := SECONDS.fullmatch(schedule):
        return tuple(_between(runs, timedelta(seconds=int(seconds[1])), now))
    found, at = [], 0
    for due in _due(schedule, runs[0].start.astimezone(zone)):
        if due > now:
            break
        while at < len(runs) and runs[at].start < due:
            at += 1
        begun = runs[at].start if at < len(runs) else now
        if begun - due < GRACE or _idle(runs, due, begun) < AT_ONCE:
            at += 1
        else:
            found.append(due.astimezone(now.tzinfo))
    return tuple(found)


def _due(schedule: str, begin: datetime) -> Iterator[datetime]:
    """Return when a schedule of pg_cron is due after a time, in the time's zone."""
    if schedule.strip() in AT_START:
        return iter(())
    # What stands behind the five fields isn't looked at; a "$" is the last day of a month.
    minute, hour, day, *rest = SHORT.get(schedule.strip(), schedule).split()[:5] + 3 * [""]
    return iter(CronSim(" ".join((minute, hour, "L" if day == "$" else day, *rest)).upper(), begin))


def _between(runs: Sequence[Run], interval: timedelta, now: datetime) -> Iterator[datetime]:
    """Yield when a job with an interval was due and didn't begin: it counts from the start of the run before."""
    for run, after in zip(runs, [*(run.start for run in runs[1:]), now - GRACE], strict=True):
        due = run.start + interval
        while due + AT_ONCE < after:
            if due >= (run.end or now):
                yield due
            due += interval


def _idle(runs: Iterable[Run], begin: datetime, end: datetime) -> timedelta:
    """Return how long a job didn't run between two times."""
    busy = (min(run.end or end, end) - max(run.start, begin) for run in runs if run.start < end)
    return end - begin - sum((time for time in busy if time > timedelta()), timedelta())
