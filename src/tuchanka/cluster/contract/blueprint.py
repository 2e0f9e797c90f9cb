"""What a stack provides before any machine runs: checks of a topology, timeouts, units and fencing files.

Each stack has a ``BLUEPRINT`` in ``stacks/NAME/blueprint.py``. It is separate from the ``Stack`` because every
command loads it.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Protocol, TypeVar

from tuchanka.base.errors import Problem, TopologyError
from tuchanka.base.files import File
from tuchanka.cluster.contract.configuration import Configuration
from tuchanka.cluster.contract.stack import Stack
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.machines.providers import registry
from tuchanka.services.registry import must_be_provided
from tuchanka.topology.prediction import ClientTimeout, Reaction, TimingSheet
from tuchanka.topology.traits import NAMES, StackName
from tuchanka.topology.types import Cluster, Topology

Somewhere = TypeVar("Somewhere", bound="Lab | Servers")


class Blueprint(Protocol):
    """A stack's rules for a topology. No method does I/O; ``clusters`` are those that use the stack."""

    def lint_votes(self, topology: Topology, clusters: Sequence[Cluster]) -> Iterator[Problem]:
        """Yield a problem for each cluster that could lose its quorum with a single machine or site."""

    def lint_instances(self, topology: Topology, clusters: Sequence[Cluster]) -> Iterator[Problem]:
        """Yield problems about instance keys that the stack can't honor, and about lost or blocked commits."""

    def lint_timeouts(self, topology: Topology, clusters: Sequence[Cluster]) -> Iterator[Problem]:
        """Yield a problem for each violated rule between the clusters' timeouts."""

    def make_timing_sheets(
        self, topology: Topology, clusters: Sequence[Cluster], faults: Mapping[str, Reaction]
    ) -> Iterator[TimingSheet]:
        """Yield the data of ``tuchanka timing`` for each group of clusters with equal timeouts.

        It has the timeouts, and the predicted reaction to each of the ``faults``.
        """

    def derive_client_timeout(self, topology: Topology, cluster: Cluster) -> ClientTimeout:
        """Return how long a cut-off primary can keep serving its clients."""

    def timeouts(self, topology: Topology) -> Mapping[str, int]:
        """Return the stack's ``[timing]`` keys with their effective values; bad input raises ``TopologyError``."""

    def units_on_boot(self, cluster: Cluster) -> Sequence[str]:
        """Return the units that are enabled when a node is installed."""

    def fencing_files(self, cluster: Cluster, node: str, passwords: Mapping[str, str]) -> dict[str, File]:
        """Return path → file of a node's fencing passwords; ``passwords`` maps each node to its device's."""


def blueprint_of(name: StackName) -> Blueprint:
    """Return the named stack's rules for a topology; raise ``TopologyError`` if they lack a member."""
    blueprint: Blueprint = _load(name, Blueprint)
    return blueprint


def require_complete_stack(name: StackName) -> None:
    """Raise ``TopologyError`` if the named stack lacks a member of its three protocols."""
    for protocol in (Blueprint, Stack, Configuration):
        _load(name, protocol)


def _load(name: StackName, protocol: type) -> Any:
    """Import the stack's implementation of a protocol; raise ``TopologyError`` if it lacks a member."""
    part = protocol.__name__.lower()
    package = f"tuchanka.stacks.{name}"
    module = find_spec(package) and find_spec(f"{package}.{part}") and import_module(f"{package}.{part}")
    implementation = getattr(module, part.upper(), None)
    if lacking := [
        member for member in dir(protocol) if not member.startswith("_") and not hasattr(implementation, member)
    ]:
        hint = "see stacks/README.md for what a stack must provide"
        raise TopologyError(f"{part.upper()} lacks {', '.join(lacking)}", where=f"stacks/{name}/{part}.py", hint=hint)
    return implementation


def group_clusters_by_stack(topology: Topology) -> dict[StackName, list[Cluster]]:
    """Return stack → its clusters, for each stack that the topology uses."""
    by_stack = {name: [cluster for cluster in topology.clusters if cluster.stack == name] for name in NAMES}
    return {name: clusters for name, clusters in by_stack.items() if clusters}


def timeouts_of(topology: Topology) -> dict[str, int]:
    """Return all stacks' ``[timing]`` keys with their effective values; bad input raises ``TopologyError``."""
    return {key: value for name in NAMES for key, value in blueprint_of(name).timeouts(topology).items()}


def require_usable(topology: Topology) -> Topology:
    """Return the topology; raise for an unknown profile, timeout or service. Every command begins with this."""
    timeouts_of(topology)
    if topology.services:  # importing all services takes a tenth of a quick command's time
        must_be_provided(topology)
    return topology


def profile_timeouts(topology: Topology) -> dict[str, int]:
    """Return the timeouts of the topology's profile, without the overrides in ``[timing]``."""
    return timeouts_of(replace(topology, overrides={}, profile_was={}))


def watchdog_s(topology: Topology) -> int:
    """Return the watchdog timeout of a machine whose stack doesn't set the timeout itself."""
    return timeouts_of(topology)["watchdog_s"]


def with_topology(lab: Somewhere, topology: Topology) -> Somewhere:
    """Return the deployment with another topology, which may have other machines but needs the same image."""
    if isinstance(lab, Lab):
        provider = registry.make(lab.path, topology, watchdog_s=watchdog_s(topology))
        return replace(lab, topology=topology, provider=provider)
    return replace(lab, topology=topology)
