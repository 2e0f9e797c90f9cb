"""Reads commands from the manual, so that a test runs what an administrator would type.

Write ``first, second = read_commands(PAGE, HEADING)``: tests/docs/test_commands_are_run.py looks for that statement,
and for a use of each name.
"""

import re
import shlex

from tests.conftest import ROOT

PROGRAMS = "tuchanka|sudo|ssh|ssh-keygen|pcs|patronictl|crm_\\w+|journalctl|systemctl|pg_\\w+|apt-get|dnf|pipx"
CODE = re.compile(r"^```(\w*)\n((?s:.*?))^```|^    (\S.*)|(\[?)`([^`]+)`", re.MULTILINE)


def list_command_lines(text: str) -> list[str]:
    """Return the lines of a text's shell blocks and the commands in its prose, in their order.

    A command in the prose is one of ``PROGRAMS`` with arguments. The text of a link only refers to another section.
    """
    lines = []
    for language, fenced, indented, bracket, inline in CODE.findall(text.replace("\\\n", "")):
        if language in {"sh", "console"}:
            lines += fenced.splitlines()
        elif indented or (not bracket and re.match(rf"(/\S+/)?({PROGRAMS})\s", inline)):
            lines.append(indented or inline)
    return [" ".join(line.partition(" # ")[0].split()) for line in lines]


def read_section(page: str, heading: str) -> str:
    """Return the text between a heading and the next heading of any level; the page's path is below docs/."""
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    return re.split(r"\n##+ ", text.split(f"# {heading}\n")[1])[0]


def read_commands(page: str, heading: str) -> list[list[str]]:
    """Return the words of each command of a section; a command of tuchanka lacks the program's name."""
    lines = list_command_lines(read_section(page, heading))
    assert lines, f"{page} has no commands under {heading}"
    return [shlex.split(line.removeprefix("tuchanka "), comments=True) for line in lines]


def fill_in(words: list[str], **values: str) -> list[str]:
    """Replace a command's placeholders and example names; the example after ``--at`` counts as ``TIME``."""
    general = ("TIME" if before == "--at" else word for before, word in zip(["", *words], words, strict=False))
    return [values.get(word, word) for word in general]
