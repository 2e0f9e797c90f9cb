"""The Debian packages that a topology needs beyond those of every one. Pure."""

from tuchanka.topology.traits import DEFAULT, NAMES, traits_of
from tuchanka.topology.types import IPMI_AGENTS, Topology

OTHER_STACKS = tuple(traits_of(name) for name in NAMES if name != DEFAULT)


def fencing_packages(topology: Topology) -> tuple[str, ...]:
    """Return the Debian packages of the fence agents that the topology names, and that for BMCs of a lab."""
    agents = {device.agent for cluster in topology.clusters for device in cluster.fencing.devices} - IPMI_AGENTS
    named = sorted(agent.replace("fence_", "fence-agents-").replace("_", "-") for agent in agents)
    return ("fence-agents-ipmilan", "ipmitool", *named)


def stack_packages(topology: Topology) -> tuple[str, ...]:
    """Return the Debian packages of the stacks that aren't in every image: labs without Patroni don't pay for it."""
    used = {cluster.traits for cluster in topology.clusters}
    return tuple(package for stack in OTHER_STACKS if stack in used for package in stack.packages)
