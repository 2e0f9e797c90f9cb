"""A job's schedule names times that there are, and isn't newer than the pg_cron that runs it."""

import pytest

from tuchanka.manage.lint.topology import lint
from tuchanka.topology.load import default_text, parse

HEADER = "[clusters.tuchanka2.instances.krogan2]\n"


def said(schedule: str, version: int = 17, timezone: str = "Etc/UTC") -> list[str]:
    text = default_text().replace(HEADER, f'{HEADER}postgresql = {version}\nextensions = ["pg_cron"]\n')
    text = text.replace('"Etc/UTC"', f'"{timezone}"', 1)
    text += f"""
[[clusters.tuchanka2.instances.krogan2.jobs]]
name = "Чистка № 1"
schedule = "{schedule}"
database = "postgres"
command = "select 'готово'"
"""
    return [f"{one.what}; {one.hint}" for one in lint(parse(text, "t")) if ".jobs" in one.where]


@pytest.mark.parametrize(
    "schedule",
    [
        *("30 seconds", "1 second", "@hourly", "@DAILY", "* * * * *", "*/5 8-17 * * MON-Fri", "0 0 $ * *"),
        *("0  3 1,15 jan,Jul *", "5-59/10 * * * 7", "0 0 31 * 1", "0 0 29 2 *"),
    ],
)
def test_schedules_that_pg_cron_runs(schedule: str) -> None:
    assert said(schedule) == []


@pytest.mark.parametrize(
    ("schedule", "words"),
    [
        ("0 25 * * *", "'25' is not a valid hour; use 0 to 23"),
        ("60 * * * *", "'60' is not a valid minute; use 0 to 59"),
        ("0 0 0 * *", "'0' is not a valid day; use 1 to 31"),
        ("0 0 * 13 *", "'13' is not a valid month"),
        ("0 0 * * 8", "'8' is not a valid weekday"),
        ("0 0 * * Montag", "'Montag' is not a valid weekday"),
        ("0/20 * * * *", "'0/20' is not a valid minute"),
        ("*/0 * * * *", "'*/0' is not a valid minute"),
        ("0 22-6 * * *", "the range '22-6' ends before it begins; use 22-23,0-6"),
        ("0 0 30 2 *", "there is no such day"),
        ("0 seconds", "the job would run continuously"),
    ],
)
def test_schedules_that_never_come(schedule: str, words: str) -> None:
    (found,) = said(schedule)
    assert words in found


def test_what_an_older_version_does_not_know() -> None:
    assert "does not support seconds" in said("30 seconds", 15)[0]
    assert "does not support the last day" in said("0 0 $ * *", 15)[0]
    assert said("* * * * *", 15) == []
    assert "interprets schedules in UTC" in said("* * * * *", 15, "Europe/Moscow")[0]
