"""What a node's monitor remembers across a restart, and its form in the state file. Pure."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any, NamedTuple

from tuchanka.cluster.incidents.desk import DeskRecord
from tuchanka.cluster.incidents.news import Incident, build
from tuchanka.cluster.monitoring.copy_watch import Sample

COPY = "copy "
"""In the file, this word and the name of an instance are the key of a ``CopyRecord``."""


class CopyRecord(NamedTuple):
    """The last sample of a local server, and whether that standby could not connect to the primary's VIP."""

    sample: Sample | None = None
    lacks_vip: bool = False


@dataclass(frozen=True, slots=True)
class Memory:
    """Until the cluster ``has_run``, it is being created, and opens no incident. ``copies`` are by instance."""

    has_run: bool = False
    desk: DeskRecord = field(default_factory=DeskRecord)
    copies: Mapping[str, CopyRecord] = field(default_factory=dict)


def encode_memory(memory: Memory) -> dict[str, Any]:
    """Return the state that a monitor keeps over restarts (incidents, last server samples) as a JSON object."""
    copies = {
        COPY + instance: {**asdict(sample), "lacks_vip": lacks_vip}
        for instance, (sample, lacks_vip) in memory.copies.items()
        if sample
    }
    return {"has run": memory.has_run, "desk": asdict(memory.desk), **copies}


def decode_memory(members: Mapping[str, Any]) -> Memory:
    """Return the state that a monitor keeps over restarts from its JSON object; unknown keys are ignored."""
    desk = members.get("desk", {})
    incidents = {subject: build(Incident, incident) for subject, incident in desk.get("incidents", {}).items()}
    copies = {
        key.removeprefix(COPY): CopyRecord(build(Sample, copy), bool(copy.get("lacks_vip")))
        for key, copy in members.items()
        if key.startswith(COPY)
    }
    return Memory(bool(members.get("has run")), build(DeskRecord, {**desk, "incidents": incidents}), copies)
