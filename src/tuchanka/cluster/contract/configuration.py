"""What ``plan`` and ``apply`` ask of a stack: what its files are for, and what its nodes share beside files.

It is the ``CONFIGURATION`` in ``configuration.py`` of a room below ``stacks/``.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from importlib import import_module
from typing import Literal, Protocol, get_args

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.files import File
from tuchanka.machines.base import Node
from tuchanka.topology.types import Cluster, Instance, Topology

Consequence = Literal["nothing", "reload", "vip", "service", "qdevice", "maintenance", "restart", "stack"]
"""What it takes to put a change in force, the mildest first. ``reload`` and ``restart`` are PostgreSQL's."""
Part = Literal["nodes", "quorum", "shared"]
"""What changes by itself: each node's own files, those that all nodes reload together, the shared configuration."""
PARTS: tuple[Part, ...] = get_args(Part)


@dataclass(frozen=True, slots=True)
class Usage:
    """What a file, or a key of the shared configuration, is for.

    ``instance``: it configures the servers of this instance. Of a file: ``activation`` is the shell command that puts
    it in force while the cluster serves, ``None`` where there is none; ``new_path`` is where the stack moves it when
    it first starts; lines that begin with ``own_lines`` are added on the node. ``together`` is run before the
    activation, once all nodes have the file. ``while_away``: it is written while its node is out of the cluster.
    ``fences``: it has timeouts that, with the others of this kind, keep a lost primary from meeting its successor.
    ``of_voters``: it says who votes, so it changes only while nodes or the witness come or go.
    ``guard`` is shell code that runs before the file is replaced by a newer version's, in the same script; its
    ``$1`` is the node. It keeps the stack from using the file until that script ends.
    """

    consequence: Consequence
    instance: str = ""
    activation: str | None = None
    new_path: str = ""
    own_lines: tuple[str, ...] = ()
    together: str = ""
    while_away: bool = False
    fences: bool = False
    of_voters: bool = False
    guard: str = ""


@dataclass(frozen=True, slots=True)
class Port:
    """One of a machine that the ``callers`` have to reach."""

    protocol: Literal["tcp", "udp"]
    number: int
    callers: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Needs:
    """What a cluster asks of a server, PostgreSQL aside. Of packages like ``a|b`` the first that there is will do.

    ``taken`` is a shell script that says so where the server is another cluster's.
    """

    packages: tuple[str, ...]
    ports: tuple[Port, ...]
    taken: str
    watchdog: bool = False


WriteFiles = Callable[[str, Collection[str]], Awaitable[None]]
"""Gives the named machine these paths as the topology renders them, and records them as applied."""


@dataclass(frozen=True, slots=True)
class Migration:
    """A new default that a running cluster can only reach in an order of its own, such as TLS for etcd.

    The plan shows ``title`` and ``consequence``. ``run`` is safe to repeat, and moves no primary. It puts ``paths``
    in force itself, so the update of the nodes, which follows it, leaves them out.
    """

    title: str
    consequence: str
    paths: frozenset[str]
    run: Callable[[Deployment, WriteFiles, Progress], Awaitable[None]] = field(compare=False)


class Members(Protocol):
    """The part of a stack that changes who is in a running cluster."""

    def refusal(self, was: Cluster, now: Cluster) -> tuple[str, str] | None:
        """Return why the cluster couldn't serve on the way, and what to do instead."""

    async def make_instance(self, deployment: Deployment, instance: Instance) -> None:
        """Make all copies in empty folders; they start with the shared configuration, or with the cluster."""

    async def release(self, deployment: Deployment, instance: Instance, node: str) -> None:
        """Stop a copy that goes, unless the shared configuration has done that."""

    async def regroup(
        self, deployment: Deployment, cluster: Cluster, coming: Sequence[str], going: Sequence[str]
    ) -> None:
        """Put the nodes' files of who votes in force, start the nodes that come, and forget those that have left."""

    async def dismiss(self, cluster: Cluster, node: Node) -> None:
        """Take from a node that has left all by which it could start the cluster again."""


class Configuration(Protocol):
    """The configuration of one stack. What its nodes share is key → value, written so that equal means the same."""

    @property
    def shared_name(self) -> str:
        """What administrators call the shared configuration."""

    @property
    def members(self) -> Members:
        """What nodes, instances and fencing devices that come or go need."""

    def needs(self, topology: Topology, cluster: Cluster, machine: str) -> Needs:
        """Return what a node or the witness needs for the cluster."""

    async def admit(self, deployment: Deployment, cluster: Cluster, machine: str) -> None:
        """Have a node or the witness, which was installed anew, take its place again, but for its data."""

    @property
    def roles(self) -> Mapping[str, str]:
        """Role of the stack's own → the name of its password."""

    def secret_files(self, deployment: Deployment) -> Mapping[str, File]:
        """Return path → file with the stack's own secrets, on each of its nodes."""

    async def take_secrets(self, deployment: Deployment, cluster: Cluster) -> None:
        """Have the stack go on with those files and passwords, which all nodes and primaries have got just now."""

    async def find_migrations(self, deployment: Deployment, cluster: Cluster) -> Sequence[Migration]:
        """Return the migrations that the cluster has not completed, in their order; nothing is changed."""

    def usage_of_file(self, cluster: Cluster, path: str) -> Usage | None:
        """Return what a file on a machine of the cluster is for, if the stack has something to say of it."""

    def usage_of_key(self, cluster: Cluster, key: str) -> Usage:
        """Return what a key of the shared configuration is for."""

    def server_settings(self, instance: Instance) -> Mapping[str, str | None]:
        """Return the parameters that the stack itself gives a server; ``None`` for those that it changes at will."""

    def order(self, cluster: str, was: Topology, begun: Sequence[Topology], now: Topology) -> tuple[Part, ...]:
        """Return an order of the parts that is safe after each; changes to the ``begun`` topologies haven't ended.

        Raises:
            DeploymentError: there is none.
        """

    def switchover_s(self, topology: Topology, cluster: Cluster) -> float:
        """Return for how long a switchover was measured to refuse writes, in the most similar idle lab."""

    async def read_shared(self, deployment: Deployment, cluster: Cluster, node: str) -> Mapping[str, str] | None:
        """Return what the nodes share now, as this one has it; ``None`` where it can't say."""

    async def render_shared(
        self, deployment: Deployment, topology: Topology, cluster: Cluster, node: str
    ) -> Mapping[str, str]:
        """Return what they would share by this topology. The node may be asked to work it out; it stays as it is."""

    async def try_shared(self, deployment: Deployment, cluster: Cluster, keys: Collection[str]) -> None:
        """Find out whether ``write_shared`` would do more than the plan says; nothing is changed.

        Raises:
            DeploymentError: it would.
        """

    async def write_shared(self, deployment: Deployment, cluster: Cluster, keys: Collection[str]) -> None:
        """Make these keys what the topology says, and leave the others."""

    async def restart_in_place(self, deployment: Deployment, cluster: Cluster, instance: Instance, node: str) -> None:
        """Restart one server, which keeps its role. The node brings that to its end even if the caller is killed."""


def configuration_of(cluster: Cluster) -> Configuration:
    """Return that of the cluster's stack."""
    found: Configuration = import_module(f"tuchanka.stacks.{cluster.stack}.configuration").CONFIGURATION
    return found
