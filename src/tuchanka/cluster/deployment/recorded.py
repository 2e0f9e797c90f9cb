"""Adds to a topology what the state folder has recorded about the deployment, and no topology file says."""

from dataclasses import replace

from tuchanka.cluster.deployment.disk_sizes import with_recorded_sizes
from tuchanka.cluster.deployment.family import with_recorded_family
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.inherited import with_recorded_inheritance
from tuchanka.cluster.deployment.node_ids import with_recorded_ids
from tuchanka.cluster.deployment.servers import folder_of
from tuchanka.cluster.deployment.watchdogs import factors_of, read_record, with_factors
from tuchanka.topology.types import Topology


def as_applied(folder: StateFolder, topology: Topology) -> Topology:
    """Return the topology with its recorded timeouts, settings, OS family, node IDs and watchdog reset factors."""
    profile_was = folder.read_profiles().get(topology.profile, {})
    topology = with_recorded_inheritance(folder, with_recorded_sizes(folder.path, topology))
    topology = with_recorded_family(folder.path, topology)
    topology = with_recorded_ids(folder.path, topology)
    return with_factors(replace(topology, profile_was=profile_was), read_record(folder.path).applied)


def with_recorded_factors(topology: Topology) -> Topology:
    """Return the topology with the watchdog reset factors in this user's copy of the state; no server is asked."""
    applied = read_record(folder_of(topology).path).applied if topology.environment.shares_state else {}
    return with_factors(topology, {**factors_of(topology), **applied})
