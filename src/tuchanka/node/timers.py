"""The settings file and the exit status of the programs that a timer starts for each instance."""

import json
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

Settings = TypeVar("Settings")
MISUSED = 2


def read_entry(path: str, instance: str, kind: Callable[..., Settings]) -> Settings:
    """Return an instance's settings; end the program if the file has none."""
    try:
        return kind(**json.loads(Path(path).read_text(encoding="utf-8"))[instance])
    except (OSError, ValueError, KeyError, TypeError):
        sys.exit(report_exit(f"{path} has no entry for {instance}: run 'tuchanka apply'", MISUSED))


def report_exit(text: str, status: int) -> int:
    """Write why the program ends, and return ``status``."""
    sys.stderr.write(f"{text}\n")
    return status
