"""Converts a state folder of an earlier format: in memory for its readers, and on disk before a record is written."""

from collections.abc import Callable, Mapping
from functools import lru_cache
from pathlib import Path

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import find_paths
from tuchanka.cluster.deployment.revision import REVISION, STAMP, own_stamp
from tuchanka.cluster.state_store.marker import MARKER
from tuchanka.cluster.state_store.record import FORMAT, RAW_MARKER, Record, TextRecord, make_damage_error
from tuchanka.migrations import old_defaults, open_changes, records, topology
from tuchanka.migrations.state import State

FIRST_FORMAT = 2
"""All versions up to 0.4.0 have written this format, each with more records than the one before."""
STEPS: tuple[tuple[int, Callable[[State], None]], ...] = (
    (3, topology.upgrade_stored_topologies),
    (3, old_defaults.record_old_defaults),
    (3, records.complete_marker),
    (3, records.infer_stages),
    (3, records.convert_disk_sizes),
    (3, open_changes.convert_open_changes),
    (FORMAT, topology.record_changed_defaults),
)
"""Each step with the format that it leads to, in their order. A step only edits the ``State``."""
PATTERNS = ("*.json", "*.toml", STAMP.name, "topologies/*", "moves/*", "changes/*", "changes/*/*")
"""The records that the steps can see."""
PENDING = Record("migration.json", dict[str, str | None], mode=0o600, is_raw=True)
"""The result of the steps while it is being written, so that no step ever sees a half-converted folder."""


def preview_migration(folder: Path) -> Mapping[str, str | None]:
    """Return name → new text of each record that the migration changes; ``None`` for a deleted record.

    Raises:
        DeploymentError: a record is damaged, or the folder's format is unknown.
    """
    if _read_format(folder) == FORMAT:
        return {}
    files = _read_files(folder)
    # Another process may have begun or finished to store the migration while these files were read.
    if (pending := PENDING.read(folder)) is not None:
        return pending
    return _run_steps(folder, _read_format(folder), files)


def store_migration(folder: Path) -> None:
    """Convert the folder on disk, unless it is current. The caller holds the lock; a killed call can be repeated."""
    if changes := preview_migration(folder):
        if STAMP.name in changes:  # from here on, earlier versions refuse to change the deployment
            _store_record(folder, STAMP.name, changes[STAMP.name])
        PENDING.write(folder, dict(changes))
        for name in sorted(changes, key=lambda name: name == MARKER.name):
            _store_record(folder, name, changes[name])
    PENDING.delete(folder)


def _read_format(folder: Path) -> int:
    """Return the folder's format, which is the current one if the folder has no deployment."""
    marker = RAW_MARKER.read(folder)
    if marker is None:
        return FORMAT
    number = marker.get("format", marker.get("version"))
    if not isinstance(number, int):
        raise make_damage_error(folder, MARKER.name)
    if number > FORMAT:
        what = f"the state has format {number}, and this version of tuchanka reads only up to {FORMAT}"
        raise DeploymentError(what, where=str(folder), hint="upgrade tuchanka on this computer", code="newer-version")
    if number < FIRST_FORMAT:
        raise make_damage_error(folder, MARKER.name, f"has format {number}, which is no longer supported")
    return number


def _read_files(folder: Path) -> tuple[tuple[str, str], ...]:
    """Return the relative name and the text of each file in a state folder that a migration may change."""
    paths = (path for pattern in PATTERNS for path in find_paths(folder, pattern))
    names = sorted(str(path.relative_to(folder)) for path in paths if path.is_file() and path.name[0] != ".")
    texts = ((name, TextRecord(name, is_raw=True).read(folder)) for name in names)
    return tuple((name, text) for name, text in texts if text is not None)


@lru_cache(maxsize=4)  # each read of a record asks for the result
def _run_steps(folder: Path, old_format: int, files: tuple[tuple[str, str], ...]) -> dict[str, str | None]:
    """Migrate a state folder's ``files`` (name, text) in memory; return name → new text, or ``None`` if deleted."""
    if old_format == FORMAT:
        return {}
    before, state = dict(files), State(folder, dict(files))
    with state.reporting_damage():
        for new_format, step in STEPS:
            if new_format > old_format:
                step(state)
        state.write_json(MARKER.name, state.read_json(MARKER.name) | {"format": FORMAT})
        stamp = state.read_text(STAMP.name)
        if stamp is None or int(stamp.split()[0]) < REVISION:
            state.files[STAMP.name] = f"{own_stamp()}\n"
    return {name: state.files.get(name) for name in before | state.files if state.files.get(name) != before.get(name)}


def _store_record(folder: Path, name: str, text: str | None) -> None:
    """Write a file of the state folder, or delete it if ``text`` is ``None``; an existing file keeps its mode."""
    file = folder / name
    record = TextRecord(name, file.stat().st_mode & 0o777 if file.exists() else 0o644, is_raw=True)
    if text is None:
        record.delete(folder)
    else:
        record.write(folder, text)
