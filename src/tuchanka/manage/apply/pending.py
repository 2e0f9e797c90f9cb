"""Remembers the outdated files that ``apply`` has begun to replace, until they are in force.

A file that is written differs no more, so a plan after an interruption would not show that its reload is missing.
"""

import json
from collections.abc import Collection, Mapping
from pathlib import Path

from tuchanka.base.files import write_atomically

PENDING = "changes/pending-files.json"


def read_pending(folder: Path) -> dict[str, tuple[str, ...]]:
    """Return machine → the files that may not be in force there."""
    file = folder / PENDING
    kept = json.loads(file.read_text(encoding="utf-8")) if file.exists() else {}
    return {machine: tuple(paths) for machine, paths in kept.items() if paths}


def record_pending(folder: Path, paths: Mapping[str, Collection[str]]) -> None:
    """Replace the record; the caller holds the lock."""
    kept = {machine: sorted(own) for machine, own in paths.items() if own}
    if kept:
        write_atomically(folder / PENDING, json.dumps(kept))
    else:
        (folder / PENDING).unlink(missing_ok=True)


def mark_done(folder: Path, machine: str, paths: Collection[str]) -> None:
    """Record that these files are in force on the machine."""
    kept = read_pending(folder)
    record_pending(folder, {**kept, machine: {*kept.get(machine, ())} - {*paths}})
