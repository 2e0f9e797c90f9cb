"""What administrators, jobs and clients do to a cluster."""

from tuchanka.trials.faults.people import aftermath, mistakes, surroundings

FAULTS = (*mistakes.FAULTS, *surroundings.FAULTS, *aftermath.FAULTS)
