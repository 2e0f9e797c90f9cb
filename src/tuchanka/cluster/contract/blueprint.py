"""What is asked of a stack before it runs: whether a topology suits it, its timeouts, what its nodes are given.

It is the ``BLUEPRINT`` in ``blueprint.py`` of a room below ``stacks/``, apart from the ``Stack``, because every
command loads it.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Protocol, TypeVar

from tuchanka.cluster.contract.configuration import Configuration
from tuchanka.cluster.contract.stack import Stack
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.errors import TopologyError
from tuchanka.files import File
from tuchanka.machines.providers import registry
from tuchanka.prediction import Reaction, TimingSheet
from tuchanka.topology.remarks import Remark
from tuchanka.topology.traits import NAMES, StackName
from tuchanka.topology.types import Cluster, Topology

Somewhere = TypeVar("Somewhere", bound=Lab | Servers)


class Blueprint(Protocol):
    """Pure, but for ``read_timeouts``. ``clusters`` are those of the topology that this stack keeps."""

    def lint_votes(self, topology: Topology, clusters: Sequence[Cluster]) -> Iterator[Remark]:
        """Yield what keeps the clusters from deciding who goes on after a loss."""

    def lint_instances(self, topology: Topology, clusters: Sequence[Cluster]) -> Iterator[Remark]:
        """Yield what is asked for their instances and can't be had, and which commits are lost or blocked."""

    def lint_timeouts(self, topology: Topology, clusters: Sequence[Cluster]) -> Iterator[Remark]:
        """Yield the rules between their timeouts that don't hold."""

    def timing_sheets(
        self, topology: Topology, clusters: Sequence[Cluster], faults: Mapping[str, Reaction]
    ) -> Iterator[TimingSheet]:
        """Yield one for all clusters with the same timeouts, with the predicted reactions to the ``faults``."""

    def timeouts(self, topology: Topology) -> Mapping[str, int]:
        """Return the keys of ``[timing]`` that it reads, with the values of the profile and of that table.

        Raises:
            TopologyError: a profile, a key or a value that it doesn't know.
        """

    async def read_timeouts(self, lab: Lab) -> Mapping[str, int]:
        """Return those of them that the lab's nodes show; none where no node answers."""

    def units_on_boot(self, cluster: Cluster) -> Sequence[str]:
        """Return the units that are enabled when a node is installed."""

    def fencing_files(self, cluster: Cluster, node: str, passwords: Mapping[str, str]) -> dict[str, File]:
        """Return the files in which the node keeps the passwords of fencing devices, given by their nodes."""


def blueprint_of(name: StackName) -> Blueprint:
    """Return that of a stack.

    Raises:
        TopologyError: it isn't whole.
    """
    found: Blueprint = _load(name, Blueprint)
    return found


def must_be_whole(name: StackName) -> None:
    """Refuse a stack that lacks anything of the protocols, by a ``TopologyError``."""
    for protocol in (Blueprint, Stack, Configuration):
        _load(name, protocol)


def _load(name: StackName, protocol: type) -> Any:
    part = protocol.__name__.lower()
    room = f"tuchanka.stacks.{name}"
    module = find_spec(room) and find_spec(f"{room}.{part}") and import_module(f"{room}.{part}")
    found = getattr(module, part.upper(), None)
    if lacking := [member for member in vars(protocol) if not member.startswith("_") and not hasattr(found, member)]:
        hint = "see stacks/README.md for what a stack must provide"
        raise TopologyError(f"{part.upper()} lacks {', '.join(lacking)}", where=f"stacks/{name}/{part}.py", hint=hint)
    return found


def clusters_by_stack(topology: Topology) -> dict[StackName, list[Cluster]]:
    """Return the clusters of each stack that keeps any."""
    kept = {name: [cluster for cluster in topology.clusters if cluster.stack == name] for name in NAMES}
    return {name: clusters for name, clusters in kept.items() if clusters}


def timeouts_of(topology: Topology) -> dict[str, int]:
    """Return every key of ``[timing]`` with the value in force, whichever stacks the topology uses.

    Raises:
        TopologyError: file, key (``profile`` or ``timing.KEY``), what and hint.
    """
    return {key: value for name in NAMES for key, value in blueprint_of(name).timeouts(topology).items()}


def profile_timeouts(topology: Topology) -> dict[str, int]:
    """Return the timeouts of the topology's profile, for a lab to keep: its nodes keep them, too."""
    return timeouts_of(replace(topology, overrides={}, profile_was={}))


def watchdog_s(topology: Topology) -> int:
    """Return after how long a machine's watchdog resets it, unless its stack sets that by itself."""
    return timeouts_of(topology)["watchdog_s"]


def with_topology(lab: Somewhere, topology: Topology) -> Somewhere:
    """Return a deployment with a topology that may have other machines; its image has to be the same."""
    if isinstance(lab, Lab):
        provider = registry.make(lab.path, topology, watchdog_s=watchdog_s(topology))
        return replace(lab, topology=topology, provider=provider)
    return replace(lab, topology=topology)


async def read_timeouts(lab: Lab) -> dict[str, int]:
    """Return the timeouts that the nodes show, for a lab that has kept none."""
    found = [await blueprint_of(name).read_timeouts(lab) for name in clusters_by_stack(lab.topology)]
    return {key: value for timeouts in found for key, value in timeouts.items()}
