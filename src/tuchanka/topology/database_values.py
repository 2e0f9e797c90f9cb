"""The scalar values of the tables ``databases`` and ``roles``; see ``values``. A name is always quoted when used."""

import re
from typing import Annotated

from pydantic import AfterValidator

from tuchanka.topology.matching import Matching

NAME_BYTES = 63
"""PostgreSQL truncates a longer name."""
_NAME = re.compile(rf"[^\x00-\x1f\x7f]{{1,{NAME_BYTES}}}")
_NAME_PROBLEM = "isn't a valid name for a database or a role", f"use 1 to {NAME_BYTES} bytes of printable characters"
_ENCODING = re.compile(
    r"UTF8|SQL_ASCII|LATIN([1-9]|10)|ISO_8859_[5-8]|WIN(866|874|125[0-8])|KOI8[RU]|EUC_(CN|JP|JIS_2004|KR|TW)"
)


def _check_name(name: str) -> str:
    """Return the name, or raise ``ValueError(what, hint)`` if it is too long or can't be shown."""
    if not name.isprintable() or len(name.encode()) > NAME_BYTES:
        raise ValueError(*_NAME_PROBLEM)
    return name


SqlName = Annotated[str, AfterValidator(_check_name), Matching(_NAME, *_NAME_PROBLEM)]
Encoding = Annotated[str, Matching(_ENCODING, "isn't a server encoding", 'use a value such as "UTF8" or "LATIN1"')]
