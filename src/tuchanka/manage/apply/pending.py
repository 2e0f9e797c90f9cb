"""Remembers the outdated files that ``apply`` has begun to replace, until they are in force.

A file that is written differs no more, so a plan after an interruption would not show that its reload is missing.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from pathlib import Path

from tuchanka.cluster.state_store.journal import ApplyEntry, read_entry, write_entry


def read_pending(folder: Path) -> Mapping[str, tuple[str, ...]]:
    """Return machine → the files that ``apply`` has begun to update there, but may not have activated."""
    return read_entry(folder, ApplyEntry()).pending_files


def record_pending(folder: Path, paths: Mapping[str, Collection[str]]) -> None:
    """Record machine → the files whose update is not yet activated, in place of the earlier record."""
    pending = {machine: tuple(sorted(files)) for machine, files in paths.items() if files}
    write_entry(folder, replace(read_entry(folder, ApplyEntry()), pending_files=pending))


def mark_done(folder: Path, machine: str, paths: Collection[str]) -> None:
    """Remove these files from the machine's pending updates, since they are now written and activated."""
    pending = read_pending(folder)
    record_pending(folder, {**pending, machine: {*pending.get(machine, ())} - {*paths}})
