"""The record of the servers' family of operating systems. A deployment without the record has Debian's family."""

from dataclasses import replace
from pathlib import Path

from tuchanka.base.errors import DeploymentError
from tuchanka.base.system_paths import FAMILY_PATHS
from tuchanka.cluster.state_store.record import TextRecord
from tuchanka.topology.types import Topology

RECORD = TextRecord("family")


def with_recorded_family(folder: Path, topology: Topology) -> Topology:
    """Return the topology with the servers' recorded OS family; a damaged record raises ``DeploymentError``."""
    text = RECORD.read(folder)
    if text is None:
        return topology
    for family in FAMILY_PATHS:
        if text.strip() == family:
            return replace(topology, family=family)
    hint = f"write {' or '.join(FAMILY_PATHS)} into the file"
    raise DeploymentError(
        "names no family of systems", where=str(folder / RECORD.name), hint=hint, code="state-unreadable"
    )


def record_family(folder: Path, topology: Topology) -> None:
    """Record the servers' family of operating systems in the state folder."""
    RECORD.write(folder, f"{topology.family}\n")
