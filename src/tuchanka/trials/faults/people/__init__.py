"""Faults that are mistakes of administrators, jobs and clients."""

from tuchanka.trials.faults.people import aftermath, mistakes, surroundings

FAULTS = (*mistakes.FAULTS, *surroundings.FAULTS, *aftermath.FAULTS)
