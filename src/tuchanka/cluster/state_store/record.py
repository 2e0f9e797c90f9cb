"""Reads and writes the files of a state folder as values of their declared types. Writers hold the lock.

A folder of an earlier format is read as if it were migrated, but stays unchanged until a record is written. So a
command that only reads needs no lock, and leaves the folder usable for the version that has written it.
"""

import shutil
from collections.abc import Hashable, Mapping
from dataclasses import KW_ONLY, dataclass
from functools import cache
from importlib import import_module
from pathlib import Path, PurePosixPath
from typing import Any, Generic, TypeVar, cast

from pydantic import TypeAdapter, ValidationError

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import find_paths, write_atomically

T = TypeVar("T")
FORMAT = 4
"""The format of all records together. A change that earlier versions would misread needs a step in ``migrations``."""
COPIES = "on.servers"
"""The directory in which an administrator has the local copies of the servers' states."""
MIGRATIONS = "tuchanka.migrations.folder"
"""Like a stack, this module is loaded by its name, because it builds on this package."""


def preview_migration(folder: Path) -> Mapping[str, str | None]:
    """Return name → new text of each file that converting the state folder to the current format would change.

    The text is ``None`` for a file that would be deleted. Nothing is written.
    """
    marker = RAW_MARKER.read(folder)
    if marker is None or marker.get("format") == FORMAT:
        return {}
    changed: Mapping[str, str | None] = import_module(MIGRATIONS).preview_migration(folder)
    return changed


def make_damage_error(folder: Path, name: str, what: str = "is damaged") -> DeploymentError:
    """Return the error for a damaged record, with the remedy for a lab or for servers."""
    if folder.parent.name == COPIES:
        hint = "remove this file's state directory; the next command fetches the state from the nodes again"
    else:
        hint = "restore the file from a backup, or remove the lab with 'tuchanka destroy'"
    return DeploymentError(what, where=str(folder / name), hint=hint, code="state-unreadable")


@dataclass(frozen=True)
class TextRecord:
    """The UTF-8 file ``name`` in a state folder. A record that ``is_raw`` neither sees nor causes a migration."""

    name: str
    mode: int = 0o644
    _: KW_ONLY
    is_raw: bool = False

    def read(self, folder: Path) -> str | None:
        """Return the text, or ``None`` without a file; raise ``DeploymentError`` if it is damaged or unreadable."""
        if self.name in (migrated := self._preview_migration(folder)):
            return migrated[self.name]
        file = folder / self.name
        try:
            return file.read_text(encoding="utf-8")
        except (FileNotFoundError, NotADirectoryError):
            return None
        except PermissionError as error:
            what, hint = f"can't be read ({error.strerror})", "run the command as the file's owner"
            raise DeploymentError(what, where=str(file), hint=hint, code="state-unreadable") from error
        except (OSError, UnicodeDecodeError) as error:
            raise make_damage_error(folder, self.name) from error

    def write(self, folder: Path, text: str) -> None:
        """Replace the file in one step. A directory that is created for a private file is private, too."""
        self._store_migration(folder)
        file = folder / self.name
        file.parent.mkdir(parents=True, exist_ok=True, mode=0o755 if self.mode & 0o044 else 0o700)
        write_atomically(file, text, mode=self.mode)

    def delete(self, folder: Path) -> None:
        """Remove the file, if it exists."""
        file, migrated = folder / self.name, self._preview_migration(folder)
        exists = migrated[self.name] is not None if self.name in migrated else file.exists()
        if exists:
            self._store_migration(folder)
            file.unlink(missing_ok=True)

    def _preview_migration(self, folder: Path) -> Mapping[str, str | None]:
        """Return name → text of the files that differ in the current format (``None``: deleted); none if exempt."""
        return {} if self.is_raw else preview_migration(folder)

    def _store_migration(self, folder: Path) -> None:
        """Before a write, convert the state folder's files to the current format, unless this record is exempt."""
        if not self.is_raw:
            import_module(MIGRATIONS).store_migration(folder)


@dataclass(frozen=True)
class Record(Generic[T]):
    """The JSON file ``name`` in a state folder, which holds a value of the type ``shape``; see ``TextRecord``."""

    name: str
    shape: type[T]
    mode: int = 0o644
    _: KW_ONLY
    is_raw: bool = False

    @property
    def _file(self) -> TextRecord:
        return TextRecord(self.name, self.mode, is_raw=self.is_raw)

    @property
    def _adapter(self) -> TypeAdapter[T]:
        return _build_adapter(cast("Hashable", self.shape))

    def read(self, folder: Path) -> T | None:
        """Return the value, or ``None`` without a file; raise ``DeploymentError`` if it is damaged or unreadable."""
        text = self._file.read(folder)
        return None if text is None else self.parse(folder, text)

    def parse(self, folder: Path, text: str) -> T:
        """Return the value in a text of this record; raise ``DeploymentError`` if it is damaged."""
        try:
            return self._adapter.validate_json(text)
        except ValidationError:
            raise make_damage_error(folder, self.name) from None  # the cause's text may quote a secret

    def format(self, value: T) -> str:
        """Return a value as the JSON text of this record's file."""
        return self._adapter.dump_json(value).decode()

    def write(self, folder: Path, value: T) -> None:
        """Replace the file in one step."""
        self._file.write(folder, self.format(value))

    def delete(self, folder: Path) -> None:
        """Remove the file, if it exists."""
        self._file.delete(folder)


RAW_MARKER = Record("lab.json", dict[str, Any], is_raw=True)
"""The folder's marker as it is stored, in any format."""


@cache
def _build_adapter(shape: Any) -> TypeAdapter[Any]:
    """Build a type's validator at its first use, since that takes about a millisecond."""
    return TypeAdapter(shape)


def list_records(folder: Path, pattern: str) -> list[str]:
    """Return the sorted names of the records that match a glob pattern, without files that are being written."""
    migrated = preview_migration(folder)
    names = {str(file.relative_to(folder)) for file in find_paths(folder, pattern) if file.name[0] != "."}
    names |= {name for name in migrated if PurePosixPath("/", name).match(f"/{pattern}")}
    return sorted(name for name in names if migrated.get(name, "") is not None)


@dataclass(frozen=True)
class Marks:
    """A set of names, stored as empty files in a ``directory`` of a state folder."""

    directory: str

    def was_used(self, folder: Path) -> bool:
        """Return whether a name was ever added since the set was cleared."""
        return (folder / self.directory).exists()

    def read(self, folder: Path) -> set[str]:
        """Return the names in this set, which the state folder stores as empty files in one directory."""
        return {PurePosixPath(name).name for name in list_records(folder, f"{self.directory}/*")}

    def add(self, folder: Path, name: str) -> None:
        """Add a name to this set durably, as an empty file in the state folder."""
        TextRecord(f"{self.directory}/{name}").write(folder, "")

    def discard(self, folder: Path, name: str) -> None:
        """Remove a name from this set by deleting its file in the state folder, if it exists."""
        TextRecord(f"{self.directory}/{name}").delete(folder)

    def clear(self, folder: Path) -> None:
        """Remove all names, and the directory."""
        if self.was_used(folder):
            shutil.rmtree(folder / self.directory)
