"""Advice is a command as a list of arguments, and the sentence that is made from that list. Pure."""

from collections.abc import Sequence
from typing import NamedTuple

Words = tuple[str, ...]
"""The arguments of a command."""


class Advice(NamedTuple):
    """``remedy`` is empty if no single command helps. It never has a command that accepts a loss of data."""

    hint: str = ""
    remedy: Words = ()


def quote_command(words: Sequence[str]) -> str:
    """Return a command as it stands in a sentence."""
    return "'" + " ".join(f'"{word}"' if " " in word else word for word in words) + "'"


def advise(template: str, *words: str) -> Advice:
    """Return the advice whose sentence has the command in place of ``{}``."""
    return Advice(template.replace("{}", quote_command(words), 1), words)
