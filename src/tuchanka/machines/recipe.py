"""The description of a base image, which providers and systems share. Pure."""

import hashlib
import json
from dataclasses import asdict, dataclass


@dataclass(frozen=True, slots=True)
class Recipe:
    """A Debian suite, the packages in it, and the shell commands that mmdebstrap runs around their installation."""

    suite: str
    packages: tuple[str, ...]
    before: tuple[str, ...]
    after: tuple[str, ...]

    @property
    def name(self) -> str:
        """The image's name: the same recipe gives the same name."""
        text = json.dumps(asdict(self), sort_keys=True)
        return f"{self.suite}-{hashlib.sha256(text.encode()).hexdigest()[:16]}"
