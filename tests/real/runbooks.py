"""Reads the commands of a runbook from the manual, so that a test runs what an administrator would type."""

import re
import shlex

from tests.conftest import ROOT


def read_commands(page: str, heading: str) -> list[list[str]]:
    """Return the arguments of each tuchanka command in a section."""
    text = (ROOT / "docs/how-to" / page).read_text().replace("\\\n", "")
    section = re.split(r"\n#+ ", text.split(f"# {heading}\n")[1])[0]
    lines = re.findall(r"^    tuchanka (?:--topology \S+ )?(.*)", section, re.MULTILINE)
    assert lines, f"{page} has no commands under {heading}"
    return [shlex.split(line, comments=True) for line in lines]
