"""Imports the local copy of a state that the first versions have kept under the deployment's name alone."""

import shutil

from tuchanka.cluster.deployment import state_copy
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.shared_state import node_names, server_of
from tuchanka.topology.types import Topology


def import_copy_without_id(unknown: StateFolder, topology: Topology) -> StateFolder:
    """Copy the directory ``NAME`` to ``NAME.ID``, and return that copy; the nodes may lack its last changes.

    Return ``unknown``, the placeholder for a missing copy, if there is nothing to import for the topology's servers.
    The old directory stays in place for the version that has made it.
    """
    old = StateFolder(state_copy.strip_id(unknown))
    version = state_copy.read_version(old)
    new = state_copy.copy_of(unknown, version.deployment)
    if not version.serial or state_copy.read_version(new).serial:
        return unknown
    old_addresses = {machine.address for machine in old.load_topology().machines}
    if old_addresses.isdisjoint(machine.address for machine in topology.machines):
        return unknown
    with state_copy.lock_copy(new):
        if not state_copy.read_version(new).serial:
            skipped = shutil.ignore_patterns(state_copy.VERSION.name, "*.lock")
            shutil.copytree(old.path, new.path, dirs_exist_ok=True, ignore=skipped)
            state_copy.write_routes(new, [server_of(topology, name).route for name in node_names(topology)])
            state_copy.write_version(new, version)
    return new
