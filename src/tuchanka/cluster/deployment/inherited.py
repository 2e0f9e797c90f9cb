"""The record of what instances have inherited from single servers. It may contain secrets."""

from collections.abc import Mapping
from pathlib import Path

from tuchanka.cluster.state_store.record import Record
from tuchanka.topology.inheritance import with_inheritance
from tuchanka.topology.single_server import Inheritance
from tuchanka.topology.types import Topology

RECORD = Record("inherited.json", dict[str, Inheritance], mode=0o600)


def with_recorded_inheritance(folder: Path, topology: Topology) -> Topology:
    """Return the topology with the recorded settings that its instances have taken over from single servers."""
    records = read_inheritance(folder)
    return with_inheritance(topology, records) if records else topology


def read_inheritance(folder: Path) -> dict[str, Inheritance]:
    """Return instance → the settings that it has taken over from a single server."""
    return RECORD.read(folder) or {}


def record_inheritance(folder: Path, records: Mapping[str, Inheritance]) -> None:
    """Record the settings that instances have taken over from single servers; without any, delete the record."""
    if records:
        RECORD.write(folder, dict(records))
    else:
        RECORD.delete(folder)
