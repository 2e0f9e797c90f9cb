"""The record of what instances have inherited from single servers. It may contain secrets."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.state_store.record import Record
from tuchanka.topology.inheritance import with_inheritance
from tuchanka.topology.single_server import Inheritance
from tuchanka.topology.types import Topology

RECORD = Record("inherited.json", dict[str, Inheritance], mode=0o600)


def with_recorded_inheritance(folder: StateFolder, topology: Topology) -> Topology:
    """Return the topology with the recorded settings that its instances have taken over from single servers."""
    records = read_inheritance(folder)
    return with_inheritance(topology, records) if records else topology


def read_inheritance(folder: StateFolder) -> dict[str, Inheritance]:
    """Return instance → the settings that it has taken over from a single server."""
    if folder.in_memory and RECORD.name in folder.in_memory:
        return RECORD.parse(folder.path, folder.in_memory[RECORD.name])
    return RECORD.read(folder.path) or {}


def redact_inheritance(folder: Path, text: str) -> str:
    """Return the record's text without secret settings, and without the rules of pg_hba.conf that have options."""
    from tuchanka.postgres.config import list_secret_settings  # noqa: PLC0415 - most deployments have no record

    records = RECORD.parse(folder, text)
    for instance, record in records.items():
        secret = list_secret_settings(record.settings)
        settings = {name: value for name, value in record.settings.items() if name not in secret}
        records[instance] = replace(
            record, settings=settings, hba=tuple(line for line in record.hba if "=" not in line)
        )
    return RECORD.format(records)


def record_inheritance(folder: Path, records: Mapping[str, Inheritance]) -> None:
    """Record the settings that instances have taken over from single servers; without any, delete the record."""
    if records:
        RECORD.write(folder, dict(records))
    else:
        RECORD.delete(folder)
