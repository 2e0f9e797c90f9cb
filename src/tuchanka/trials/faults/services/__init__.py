"""Faults of the services around the clusters, and those that only an archive repairs."""

from tuchanka.trials.faults.services import accident, archive, proxies, servers

FAULTS = (*accident.FAULTS, *servers.FAULTS, *proxies.FAULTS, *archive.FAULTS)
