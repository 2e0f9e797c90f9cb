"""Reads the commands of a runbook from the manual, so that a test runs what an administrator would type."""

import re
import shlex

from tests.conftest import ROOT

EMERGENCY = "emergency.md"
INLINE = re.compile(r"`(?:tuchanka |(?=pcs ))([^`]+)`")


def read_section(page: str, heading: str) -> str:
    text = (ROOT / "docs/how-to" / page).read_text().replace("\\\n", "")
    return re.split(r"\n#+ ", text.split(f"# {heading}\n")[1])[0]


def read_commands(page: str, heading: str) -> list[list[str]]:
    """Return the arguments of each tuchanka command in the code blocks of a section."""
    lines = re.findall(r"^    tuchanka (?:--topology \S+ )?(.*)", read_section(page, heading), re.MULTILINE)
    assert lines, f"{page} has no commands under {heading}"
    return [shlex.split(line, comments=True) for line in lines]


def read_inline(heading: str) -> list[list[str]]:
    """Return the commands in the text of a section for emergencies; a command of pcs keeps its first word."""
    text = re.sub(r"^\| \[.*", "", read_section(EMERGENCY, heading), flags=re.MULTILINE)
    return [*map(shlex.split, INLINE.findall(text))]


def read_row(symptom: str) -> list[list[str]]:
    """Return the commands that the table of emergencies has for a symptom."""
    lines = (ROOT / "docs/how-to" / EMERGENCY).read_text().splitlines()
    (row,) = (line for line in lines if line.startswith(f"| [{symptom}]"))
    return [*map(shlex.split, INLINE.findall(row))]


def fill_in(words: list[str], **values: str) -> list[str]:
    """Replace a command's placeholders; the example after ``--at`` counts as ``TIME``."""
    general = ("TIME" if before == "--at" else word for before, word in zip(["", *words], words, strict=False))
    return [values.get(word, word) for word in general]
