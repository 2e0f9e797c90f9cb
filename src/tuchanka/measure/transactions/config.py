"""The configuration of the process that runs the workload in a lab."""

from dataclasses import dataclass, field
from pathlib import Path

from tuchanka.measure.transactions.work import Wanted


@dataclass(frozen=True, slots=True)
class Config:
    """Connection strings, what is to be done there, and where its history is written.

    ``trial`` and ``instance`` name the subject of the verdict. ``keeps_all``: the topology promises that this trial
    loses no commit.
    """

    target: str = field(repr=False)
    reads: tuple[str, ...] = field(repr=False)
    work: Wanted
    path: Path
    trial: int
    instance: str
    keeps_all: bool
