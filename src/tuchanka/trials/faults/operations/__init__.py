"""Planned operations, measured as faults are. Each is done by the function that its command calls."""

from tuchanka.trials.faults.operations import planned, upgrade

FAULTS = (*planned.FAULTS, *upgrade.FAULTS)
