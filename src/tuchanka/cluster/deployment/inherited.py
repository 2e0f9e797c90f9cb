"""The record of what instances have inherited from single servers. It may contain secrets."""

from collections.abc import Mapping
from pathlib import Path

from pydantic import TypeAdapter, ValidationError

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import write_atomically
from tuchanka.topology.inheritance import with_inheritance
from tuchanka.topology.single_server import Inheritance
from tuchanka.topology.types import Topology

RECORD = "inherited.json"
RECORDS = TypeAdapter(dict[str, Inheritance], config={"defer_build": True})


def with_recorded_inheritance(folder: Path, topology: Topology) -> Topology:
    """Return the topology with what its instances have inherited."""
    return with_inheritance(topology, read_inheritance(folder)) if (folder / RECORD).exists() else topology


def read_inheritance(folder: Path) -> dict[str, Inheritance]:
    """Return instance → its record.

    Raises:
        DeploymentError: the record is damaged.
    """
    file = folder / RECORD
    try:
        return RECORDS.validate_json(file.read_bytes()) if file.exists() else {}
    except (OSError, ValidationError) as error:
        hint = "remove this local copy of the state; the next command fetches it from the nodes"
        what = f"the record of inherited settings, {RECORD}, can't be read"
        raise DeploymentError(what, where=str(folder), hint=hint, code="state-unreadable") from error


def record_inheritance(folder: Path, records: Mapping[str, Inheritance]) -> None:
    """Replace the record; a deployment that has inherited nothing has none."""
    if not records:
        (folder / RECORD).unlink(missing_ok=True)
        return
    write_atomically(folder / RECORD, RECORDS.dump_json(dict(records)), mode=0o600)
