"""Limits on the files that users supply, so that a wrong or absurd file is refused before it exhausts the memory."""

import re
import tomllib
from collections.abc import Iterator
from itertools import count
from typing import IO, Any

from tuchanka.base.errors import InputError

LONGEST_LINE = 32 * 2**20
"""The characters in a line of a history."""
DEEPEST = 64
"""The levels of nesting in EDN, and the parts of a dotted key in TOML."""
# tomllib needs memory in proportion to the square of a key's length.
LONG_KEY = re.compile(rf"""(?:\.[ \t]*(?:[\w-]+|"[^"\\\n]*(?:\\.[^"\\\n]*)*"|'[^'\n]*')[ \t]*){{{DEEPEST}}}""")


def read_lines(text: IO[str], *, where: str, hint: str) -> Iterator[str]:
    """Yield the lines of a file, with their ends; raise ``InputError`` for one longer than ``LONGEST_LINE``."""
    for number in count(1):
        line = text.readline(LONGEST_LINE + 1)
        if len(line) > LONGEST_LINE:
            raise InputError(f"line {number} is longer than {LONGEST_LINE >> 20} MiB", where=where, hint=hint)
        if not line:
            return
        yield line


def parse_toml(text: str) -> dict[str, Any]:
    """Return a TOML document.

    Raises:
        ValueError: the text isn't TOML.
        RecursionError: a value or a dotted key is nested too deeply.
    """
    if LONG_KEY.search(text):
        raise RecursionError(f"a key has more than {DEEPEST} parts")
    return tomllib.loads(text)
