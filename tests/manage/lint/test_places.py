"""Time zones and locales that the machines have, and what to write for those that they haven't."""

import pytest

from tuchanka.manage.lint.topology import lint
from tuchanka.topology.load import default_text, parse


def said(key: str, value: str) -> list[str]:
    lines = default_text().splitlines()
    (old,) = [line for line in lines if line.startswith(f"{key} = ")]
    text = default_text().replace(f"\n{old}\n", f'\n{key} = "{value}"\n')
    return [f"{one.severity}: {one.what}; {one.hint}" for one in lint(parse(text, "t")) if one.where == key]


@pytest.mark.parametrize("name", ["Etc/UTC", "Europe/Moscow", "America/Argentina/Buenos_Aires", "UTC", "Etc/GMT+0"])
def test_time_zones_that_are_there(name: str):
    assert said("timezone", name) == []


@pytest.mark.parametrize(
    ("name", "instead"),
    [
        ("UTC+3", 'use "Etc/GMT-3"'),
        ("GMT-05", 'use "Etc/GMT+5"'),
        ("Europe/Moskow", "did you mean Europe/Moscow?"),
        ("europe/moscow", "did you mean Europe/Moscow?"),
        ("Moscow", "did you mean Europe/Moscow?"),
        ("Europe/Kiev", "did you mean Europe/Kyiv?"),
        ("US/Eastern", "did you mean America/New_York?"),
        ("MSK", 'use a name such as "Europe/Berlin" or "Etc/UTC"'),
    ],
)
def test_time_zones_that_are_not(name: str, instead: str):
    (found,) = said("timezone", name)
    assert found.startswith("error: ")
    assert instead in found


def test_a_sign_that_is_turned_round():
    (found,) = said("timezone", "Etc/GMT+3")
    assert found.startswith("warning: Etc/GMT+3 is 3 h behind UTC")


@pytest.mark.parametrize("name", ["C", "C.UTF-8", "ru_RU.UTF-8", "en_IN.UTF-8", "sr_RS.UTF-8@latin"])
def test_locales_that_are_there(name: str):
    assert said("locale", name) == []


@pytest.mark.parametrize(
    ("name", "instead"),
    [
        ("ru_RU.utf8", 'use "ru_RU.UTF-8"'),
        ("en_US", 'use "en_US.UTF-8"'),
        ("ru_RU.KOI8-R", 'use "ru_RU.UTF-8"'),
        ("de_DE@euro", 'use "de_DE.UTF-8"'),
        ("xx_XX.UTF-8", 'use a locale such as "en_US.UTF-8" or "C.UTF-8"'),
        ("en_DE.UTF-8", 'use "en_'),
    ],
)
def test_locales_that_are_not(name: str, instead: str):
    (found,) = said("locale", name)
    assert found.startswith("error: ")
    assert instead in found
