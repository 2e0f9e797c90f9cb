"""Adds to a topology what the state folder has recorded about the deployment, and no topology file says."""

from dataclasses import replace

from tuchanka.lab.folder import LabFolder
from tuchanka.topology.types import Topology


def as_applied(folder: LabFolder, topology: Topology) -> Topology:
    """Return the topology that was applied last, with the timeouts that its profile had then."""
    return replace(topology, profile_was=folder.profiles(topology.profile).get(topology.profile, {}))
