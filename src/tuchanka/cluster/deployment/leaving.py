"""The record of a ``leave`` that has stopped the clusters for good. From then on, only ``leave`` may go on."""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import write_atomically

RECORD = "changes/leaving"


@dataclass(frozen=True, slots=True)
class Leaving:
    """``primaries`` maps each instance that stays in service to its node; ``number`` ends the other copies' names."""

    primaries: Mapping[str, str]
    number: int


def read_leaving(folder: Path) -> Leaving | None:
    """Return the record of an unfinished ``leave``."""
    file = folder / RECORD
    return Leaving(**json.loads(file.read_text(encoding="utf-8"))) if file.exists() else None


def record_leaving(folder: Path, leaving: Leaving) -> None:
    """Record that the clusters have ended."""
    (folder / RECORD).parent.mkdir(exist_ok=True)
    write_atomically(folder / RECORD, json.dumps(asdict(leaving)))


def refuse_while_leaving(folder: Path, deployment: str) -> None:
    """Raise ``DeploymentError`` after an interrupted ``leave``: a cluster must not start beside a plain server."""
    if leaving := read_leaving(folder):
        hint = f"run 'tuchanka leave{'' if leaving.primaries else ' --no-server'}' to complete the removal"
        raise DeploymentError(
            "the deployment is partly removed", where=deployment, hint=hint, code="leave-unfinished"
        )
