"""Reads from an error what to type next. Pure."""

import re
from collections.abc import Sequence

Words = tuple[str, ...]
ATTEMPTS = 2


def list_advice(words: Words, error: str) -> list[Words]:
    """Return the commands that an error of the command ``words`` recommends, in the error's order."""
    quoted = re.findall(r"'tuchanka ((?:restore|up|power-on|archive restore) [^']+)'", error)
    advice = [tuple(command.partition(" --lab ")[0].split()) for command in quoted if "--dry-run" not in command]
    if re.search(r"(use|pass|add) --force", error) and "--force" not in words:
        advice.append((*words, "--force"))
    return [command for command in advice if command != words]


def choose_command(typed: Sequence[Words], error: str, first: Words) -> Words | None:
    """Follow the last command's advice, else begin again with ``first``; ``None`` when all was tried twice."""
    advice = list_advice(typed[-1], error) if typed else []
    choices = [*sorted(advice, key=typed.count), first]
    return next((command for command in choices if typed.count(command) < ATTEMPTS), None)
