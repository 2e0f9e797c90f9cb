"""The times that people type for ``--at`` and ``--since``."""

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.refusals import raises_code
from tuchanka.api.call import Call
from tuchanka.api.recovery_times import read_recovery_time
from tuchanka.base.errors import InputError
from tuchanka.base.times import parse_time

BERLIN = ZoneInfo("Europe/Berlin")
NOW = datetime(2026, 11, 28, 0, 30, tzinfo=BERLIN).timestamp()
"""In UTC, it is still the day before."""


@pytest.mark.parametrize(
    ("text", "local"),
    [
        ("20 minutes ago", "2026-11-28 00:10"),
        ("20m", "2026-11-28 00:10"),
        ("-20m", "2026-11-28 00:10"),
        ("  An  hour ago ", "2026-11-27 23:30"),
        ("1h30m ago", "2026-11-27 23:00"),
        ("1.5 hours ago", "2026-11-27 23:00"),
        ("1 day, 2 hours and 5 secs ago", "2026-11-26 22:29:55"),
        ("yesterday 14:00", "2026-11-27 14:00"),
        ("Yesterday at 9:05:07.25", "2026-11-27 09:05:07.25"),
        ("yesterday 2pm", "2026-11-27 14:00"),
        ("yesterday 12:15 am", "2026-11-27 00:15"),
        ("yesterday 14:00 UTC", "2026-11-26 15:00"),
        ("yesterday 24:00", "2026-11-28 00:00"),
        ("0:05", "2026-11-28 00:05"),
        ("2026-11-27 14:05:00", "2026-11-27 14:05"),
        ("2026-11-27T14:05:00Z", "2026-11-27 15:05"),
        ("2026-11-27 14:05:07.10165 UTC", "2026-11-27 15:05:07.10165"),
    ],
)
def test_a_time_is_read_in_the_given_zone(text: str, local: str):
    assert parse_time(text, NOW, BERLIN) == datetime.fromisoformat(local).replace(tzinfo=BERLIN)


@pytest.mark.parametrize(
    "text",
    [
        *("", "yesterday", "14", "20", "1 month ago", "in 20 minutes", "03/04/2026", "yesterday 25:00", "14pm", "am"),
        *("20 ms ago", "yesterday 14:00 PST", "0001-01-01T00:00+05:00", "99999999999 weeks ago"),
    ],
)
def test_nothing_is_guessed(text: str):
    with raises_code(InputError, "invalid-time"):
        parse_time(text, NOW, BERLIN)


@pytest.mark.parametrize("day", ["2026-10-25", "2026-03-29"], ids=["repeated", "skipped"])
def test_a_time_at_a_change_of_the_clocks_needs_its_offset(day: str):
    now = (datetime.fromisoformat(f"{day} 12:00Z") + timedelta(days=1)).timestamp()
    for text in (f"{day} 02:30:00", "yesterday 2:30"):
        with raises_code(InputError, "ambiguous-time", rf"{day} 0[123]:30:00\+01:00"):
            parse_time(text, now, BERLIN)
    assert parse_time(f"{day} 02:30+02:00", now, BERLIN) == datetime.fromisoformat(f"{day} 00:30Z")
    assert parse_time("2 days ago", now, BERLIN).timestamp() == now - 48 * 3600


@given(st.lists(st.sampled_from([*"0129:.-, Thm", "٣", "ago", "yesterday ", "pm", "an ", "2026-11-27"])).map("".join))
def test_any_text_is_a_time_or_an_input_error(text: str):
    try:
        outcome = parse_time(text, NOW, BERLIN).tzinfo
    except InputError as error:
        outcome = error.code
    assert outcome in {UTC, "invalid-time"}


def test_a_recovery_says_how_it_has_read_its_time(monkeypatch: pytest.MonkeyPatch):
    call, said = Call(None, None, "archive", "archive"), []
    monkeypatch.setattr(call.frontend, "inform", said.append)
    monkeypatch.setattr("time.time", lambda: NOW)
    assert read_recovery_time(call, "yesterday 14:00", "Europe/Berlin") == datetime(2026, 11, 27, 13, tzinfo=UTC)
    assert read_recovery_time(call, "2026-11-27 14:00", "Europe/Berlin") == datetime(2026, 11, 27, 13, tzinfo=UTC)
    assert said == ["'yesterday 14:00' is Fri 2026-11-27 14:00:00 CET, 10 h 30 min ago"]
