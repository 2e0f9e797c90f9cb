"""Reads and writes one JSON file of a state folder as a value of its declared type."""

from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Generic, TypeVar

from pydantic import TypeAdapter, ValidationError

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import write_atomically

T = TypeVar("T")


@dataclass(frozen=True)
class Record(Generic[T]):
    """The file ``name`` in a state folder, which holds a value of the type ``shape``. Writers hold the lock."""

    name: str
    shape: type[T]
    mode: int = 0o644

    @cached_property
    def _adapter(self) -> TypeAdapter[T]:
        return TypeAdapter(self.shape)

    def read(self, folder: Path) -> T | None:
        """Return the recorded value, or ``None`` if the file does not exist.

        Raises:
            DeploymentError: the file is damaged or unreadable.
        """
        file = folder / self.name
        try:
            return self._adapter.validate_json(file.read_bytes())
        except FileNotFoundError:
            return None
        except OSError as error:
            what, hint = f"can't be read ({error.strerror})", "run the command as the file's owner"
            raise DeploymentError(what, where=str(file), hint=hint, code="state-unreadable") from error
        except ValidationError as error:  # its text may quote a secret
            what, hint = "is damaged", "restore the file from a backup of the state folder"
            raise DeploymentError(what, where=str(file), hint=hint, code="state-unreadable") from error

    def write(self, folder: Path, value: T) -> None:
        """Replace the file in one step."""
        file = folder / self.name
        file.parent.mkdir(exist_ok=True)
        write_atomically(file, self._adapter.dump_json(value), mode=self.mode)

    def delete(self, folder: Path) -> None:
        """Remove the file, if it exists."""
        (folder / self.name).unlink(missing_ok=True)
