"""The changelog's parts, of which each becomes a release's notes: the package's own version is the first release."""

import re
import tomllib
from datetime import date
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "CHANGELOG.md").read_text(encoding="utf-8")


def test_this_version_comes_first_and_then_the_releases_in_order():
    headings = re.findall(r"^## (.*)$", PAGE, re.MULTILINE)
    if headings[0] == "[Unreleased]":
        del headings[0]
    version = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["version"]
    assert headings[0].startswith(f"[{version}]")
    releases = [re.fullmatch(r"\[(\d+)\.(\d+)\.(\d+)\] - (\d{4}-\d\d-\d\d)", heading) for heading in headings]
    assert None not in releases, headings
    found = [(tuple(map(int, one.groups()[:3])), date.fromisoformat(one[4])) for one in releases if one]
    assert found == sorted(found, reverse=True)
