"""The records of a state folder as plain texts, which the steps of a migration edit in memory."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

from tuchanka.cluster.state_store.record import make_damage_error


@dataclass(slots=True)
class State:
    """The ``files`` of the state folder ``path``, by their relative names.

    ``last_read`` names the record that is reported as damaged if a step fails.
    """

    path: Path
    files: dict[str, str]
    last_read: str = ""

    def list(self, pattern: str) -> list[str]:
        """Return the sorted names of the files that match a glob pattern."""
        return sorted(name for name in self.files if PurePosixPath(name).full_match(pattern))

    def read_text(self, name: str) -> str | None:
        """Return the text of a file, or ``None`` if it does not exist."""
        self.last_read = name
        return self.files.get(name)

    def read_json(self, name: str) -> Any:
        """Return the value in a file, or ``None`` if the file does not exist."""
        text = self.read_text(name)
        return None if text is None else json.loads(text)

    def write_json(self, name: str, value: object) -> None:
        """Replace or add a file."""
        self.files[name] = json.dumps(value)

    @contextmanager
    def reporting_damage(self) -> Iterator[None]:
        """Raise ``DeploymentError`` if the block meets a record that has an unexpected shape."""
        try:
            yield
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            raise make_damage_error(self.path, self.last_read) from error
