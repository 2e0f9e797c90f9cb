"""What ``plan`` and ``apply`` need from a stack: the effect of its files, and its shared configuration (CIB or DCS).

Each stack has a ``CONFIGURATION`` in ``stacks/NAME/configuration.py``.
"""

from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from importlib import import_module
from typing import Literal, Protocol, get_args

from tuchanka.base.files import File
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.machines.base import Node
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.topology.instance import Instance
from tuchanka.topology.traits import NAMES
from tuchanka.topology.types import Cluster, Topology

Consequence = Literal["nothing", "reload", "vip", "service", "qdevice", "maintenance", "restart", "stack"]
"""What it takes to put a change in force, the mildest first. ``reload`` and ``restart`` are PostgreSQL's."""
Part = Literal["nodes", "quorum", "shared"]
"""What changes by itself: each node's own files, those that all nodes reload together, the shared configuration."""
PARTS: tuple[Part, ...] = get_args(Part)


@dataclass(frozen=True, slots=True)
class ChangeImpact:
    """What it takes to change a file, or a key of the shared configuration, in a running cluster.

    ``instance``: it configures the servers of this instance. Of a file: ``activation`` is the shell command that puts
    it in force while the cluster serves, ``None`` where there is none; ``new_path`` is where the stack moves it when
    it first starts; lines that begin with ``own_lines`` are added on the node. ``together`` is run before the
    activation, once all nodes have the file. ``while_away``: it is written while its node is out of the cluster.
    ``fences``: it has timeouts that, with the others of this kind, keep a lost primary from meeting its successor.
    ``of_voters``: it says who votes, so it changes only while nodes or the witness come or go.
    ``guard`` is shell code that runs before the file is replaced by a newer version's, in the same script; its
    ``$1`` is the node. It keeps the stack from using the file until that script ends.
    ``lists_vips``: it names the VIPs, but starts none, so it can have the old and new addresses during a change.
    Of a key: ``of_pairs`` says that it needs the files that only the nodes of a synchronous pair have.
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
    of_pairs: bool = False
    lists_vips: bool = False


@dataclass(frozen=True, slots=True)
class Needs:
    """The packages and devices that a cluster needs on a server. Of packages ``a|b``, the first available is used.

    ``taken`` is a shell script that says so where the server is another cluster's.
    """

    packages: tuple[str, ...]
    taken: str
    watchdog: bool = False


@dataclass(frozen=True, slots=True)
class FormerVoter:
    """A stack's shell code for a witness that is taken from another deployment; ``VOTER`` in ``former_witness.py``.

    The arguments are that deployment's clusters. ``show_life`` prints why the witness still serves one of them,
    and ``release`` ends that service. ``show_owned`` prints ``unit NAME`` and ``path PATH`` for what the witness
    has only for that deployment; the paths are moved aside in their order.
    """

    show_life: str
    release: str
    show_owned: str = ""


class Members(Protocol):
    """The part of a stack that adds and removes nodes and instances of a running cluster."""

    def refusal(self, was: Cluster, now: Cluster) -> tuple[str, str] | None:
        """Return why changing ``was`` to ``now`` would stop the service, and what to do; ``None`` if it is safe."""

    async def make_instance(self, deployment: Deployment, instance: Instance) -> None:
        """Create all copies of a new instance in empty directories, without starting them."""

    async def release(self, deployment: Deployment, instance: Instance, node: str) -> None:
        """Clean up on a node that loses its copy of the instance, and stop that copy unless the stack has done so."""

    async def regroup(
        self, deployment: Deployment, cluster: Cluster, coming: Sequence[str], going: Sequence[str]
    ) -> None:
        """Activate the new list of quorum members, start the ``coming`` nodes, and forget the ``going`` nodes."""

    async def dismiss(self, cluster: Cluster, node: Node) -> None:
        """Remove from a former node everything by which it could start the cluster again."""


class Succession(Protocol):
    """The part of a stack that replaces a node by another machine. Every function is safe to repeat."""

    async def revive(
        self, deployment: Deployment, cluster: Cluster, away: Collection[str], progress: Progress
    ) -> None:
        """Start and restore the cluster's nodes, except those named in ``away``, unless that could lose commits."""

    async def start_copy(
        self, deployment: Deployment, instance: Instance, node: str, primary: str, note: Note
    ) -> None:
        """Start the copy on a replacement ``node`` as a standby of ``primary``, so that it can confirm commits.

        The instance's nodes in the topology are the old node, the new node, and then the others.
        """

    async def withdraw_candidate(self, cluster: Cluster, node: Node) -> None:
        """Stop PostgreSQL for good, also across boots, on a node in a replacement; the node has no primary."""

    async def exchange_voter(
        self, deployment: Deployment, cluster: Cluster, new: str, old: Sequence[str], progress: Progress
    ) -> None:
        """Activate the written list of quorum members, and lock out the ``old`` nodes, even unreachable ones."""

    async def admit_candidate(
        self, deployment: Deployment, cluster: Cluster, new: str, old: Sequence[str], progress: Progress
    ) -> None:
        """Start the stack on the ``new`` node, which already votes, and forget the ``old`` nodes that it replaces."""


class Configuration(Protocol):
    """A stack's configuration. The shared part is key → value, normalized so that values can be compared."""

    @property
    def shared_name(self) -> str:
        """The name of the stack's cluster-wide configuration in messages: "CIB" or "DCS"."""

    @property
    def members(self) -> Members:
        """The functions that add and remove nodes, instances and fencing devices."""

    @property
    def succession(self) -> Succession:
        """The functions that replace a node."""

    def needs(self, topology: Topology, cluster: Cluster, machine: str) -> Needs:
        """Return the packages and devices that a node or the witness needs for the cluster."""

    def list_ports(self, topology: Topology, cluster: Cluster, machine: str) -> Iterator[Port]:
        """Yield the ports on which the stack listens on a node or the witness, without those of PostgreSQL."""

    def list_paths(self, topology: Topology, cluster: Cluster, machine: str) -> Iterator[OwnedPath]:
        """Yield the paths of the stack's secrets and state on a node or the witness; not its configuration files."""

    async def move_vote(
        self, deployment: Deployment, cluster: Cluster, witness: Node, write_voters: Callable[[], Awaitable[None]]
    ) -> None:
        """Move the cluster's tie-breaking vote (quorum device or etcd member) to the new ``witness``.

        It awaits ``write_voters``, which writes the nodes' files that list the voters, such as corosync.conf.
        """

    async def dismiss_witness(self, deployment: Deployment, witness: Node) -> None:
        """Remove the cluster's state from a former witness; ``deployment`` still has that witness."""

    async def admit(self, deployment: Deployment, cluster: Cluster, machine: str) -> None:
        """Readmit a reinstalled node or witness to the cluster; the node's data is restored separately."""

    @property
    def roles(self) -> Mapping[str, str]:
        """Each PostgreSQL role that the stack itself uses → the name of the role's password."""

    def secret_files(self, deployment: Deployment) -> Mapping[str, File]:
        """Return path → file of the stack's own secrets, which every node has."""

    async def take_secrets(self, deployment: Deployment, cluster: Cluster) -> None:
        """Make the running stack use the new passwords, which all nodes and primaries already have."""

    async def take_authority(self, deployment: Deployment, cluster: Cluster) -> None:
        """Make the running stack trust the CAs that all of its machines already have in their files."""

    async def renew_witness(self, deployment: Deployment, cluster: Cluster, *, is_shared: bool) -> None:
        """Replace the keys that the witness has made itself; if it ``is_shared``, only those of this cluster."""

    async def is_witness_trusted(self, deployment: Deployment, cluster: Cluster) -> bool:
        """Say whether the witness has its self-made quorum certificates, and all nodes trust them.

        That is true for a stack whose witness makes none.
        """

    def find_file_impact(self, cluster: Cluster, path: str) -> ChangeImpact | None:
        """Return what activates a change of this file, such as a reload; ``None`` if the stack doesn't use it."""

    def find_key_impact(self, cluster: Cluster, key: str) -> ChangeImpact:
        """Return what it takes to change a key of the CIB or DCS configuration, such as a reload or a restart."""

    def server_settings(self, cluster: Cluster, instance: Instance) -> Mapping[str, str | None]:
        """Return the parameters that the stack sets for a server; ``None`` marks a parameter that it varies."""

    def order_parts(self, cluster: str, was: Topology, begun: Sequence[Topology], now: Topology) -> tuple[Part, ...]:
        """Return a safe order in which to change node files, quorum files and the CIB or DCS (``shared``).

        The topology changes from ``was`` to ``now``, and ``begun`` are the topologies of unfinished changes. Raise
        ``DeploymentError`` if no order is safe.
        """

    def list_start_files(self, earlier: Sequence[Cluster], now: Cluster) -> Collection[str]:
        """Return the paths of usually reloaded files that need a restart of the stack for this change.

        The cluster changes to ``now`` from any of its ``earlier`` definitions.
        """

    def switchover_s(self, topology: Topology, cluster: Cluster) -> int:
        """Return the write downtime of a switchover in the most similar lab without clients, rounded up."""

    async def read_shared(self, deployment: Deployment, cluster: Cluster, node: str) -> Mapping[str, str] | None:
        """Return the CIB or DCS configuration as a node has it; ``None`` if the node can't read it."""

    async def render_shared(
        self, deployment: Deployment, topology: Topology, cluster: Cluster, node: str
    ) -> Mapping[str, str]:
        """Return the CIB or DCS configuration for a topology. The node may compute it, and is not changed."""

    async def try_shared(self, deployment: Deployment, cluster: Cluster, keys: Collection[str]) -> None:
        """Raise ``DeploymentError`` if writing these CIB or DCS keys would do more than planned; change nothing."""

    async def write_shared(self, deployment: Deployment, cluster: Cluster, keys: Collection[str]) -> None:
        """Set these keys of the CIB or DCS configuration as the topology says, and leave the other keys."""

    async def raise_limits(
        self, deployment: Deployment, instance: Instance, node: str, limits: Mapping[str, int]
    ) -> None:
        """See to it that a standby restarts with these limits, without which it can't replay its primary's WAL."""

    async def restart_in_place(self, deployment: Deployment, cluster: Cluster, instance: Instance, node: str) -> None:
        """Restart one server, which keeps its role. The node finishes the restart even if the caller is killed."""


def name_files(paths: Collection[str]) -> str:
    """Return the text after "write" in a plan's step: the files' names, or above three, "or remove N files"."""
    if len(paths) > 3:
        return f"or remove {len(paths)} files"
    return ", ".join(path.rpartition("/")[2] for path in paths)


def configuration_of(cluster: Cluster) -> Configuration:
    """Return the configuration interface of the cluster's stack."""
    configuration: Configuration = import_module(f"tuchanka.stacks.{cluster.stack}.configuration").CONFIGURATION
    return configuration


def list_former_voters() -> list[FormerVoter]:
    """Return every stack's scripts for taking over another deployment's witness, whose stack is unknown."""
    return [import_module(f"tuchanka.stacks.{name}.former_witness").VOTER for name in NAMES]
