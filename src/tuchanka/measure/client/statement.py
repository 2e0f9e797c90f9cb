"""A statement that a client runs again and again. Pure."""

import re
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Statement:
    """SQL with the parameters ``$1``, ``$2`` …. It can't be prepared behind a pooler, which changes the session."""

    name: str
    text: str
    is_prepared: bool

    @property
    def preparation(self) -> str:
        """What each new connection has to run first, if anything."""
        return f"PREPARE {self.name} AS {self.text}" if self.is_prepared else ""

    def call(self, *literals: object) -> str:
        """Return the SQL that runs the statement with these SQL literals."""
        if self.is_prepared:
            return f"EXECUTE {self.name}({', '.join(map(str, literals))})"
        return re.sub(r"\$(\d+)", lambda parameter: f"({literals[int(parameter[1]) - 1]})", self.text)
