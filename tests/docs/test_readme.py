"""What the first page promises."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text(encoding="utf-8")


@pytest.mark.parametrize("page", ["README.md", "docs/tutorial/README.md", "docs/how-to/deploy.md"])
def test_the_commands_of_the_first_pages_fit_80_columns(page: str):
    assert re.findall(r"(?m)^    .{77,}", (ROOT / page).read_text(encoding="utf-8")) == []


def test_the_scripts_are_there():
    for script in re.findall(r"scripts/[a-z]+", README):
        assert (ROOT / script).stat().st_mode & 0o111, script
