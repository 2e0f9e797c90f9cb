"""What a fault is: a description, and two verbs over what the machines of a target can do."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from enum import IntEnum
from typing import Literal

from tuchanka.base.errors import UnknownName
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.machines.base import Machine, Node
from tuchanka.measure.events.kinds import Event
from tuchanka.topology.instance import Instance
from tuchanka.topology.prediction import Reaction
from tuchanka.topology.traits import StackName
from tuchanka.topology.types import Cluster

Family = Literal[
    "power",
    "network",
    "processes",
    "resources",
    "storage",
    "machine",
    "fencing",
    "double",
    "operations",
    "services",
    "moves",
    "people",
]
Scope = Literal["node", "site", "cluster", "witness", "service"]

GivesUp = Literal["target", "by vote", "in turn", "in order"]
"""Which copies a fault takes away: those on its target; those of the side that the votes go against, target or not;
a standby, and the primary when the cluster has got over that; or any, but in order, when standbys have everything.
"""


class HealRank(IntEnum):
    """When a fault is healed: the lowest first, as a machine that is paused, cut off, or off obeys no command.

    A disk may have to be healed from within the machine. What fences works again before a node that was cut off finds
    back to the others.
    """

    RUNNING = 1
    BOOTED = 2
    DISK = 3
    FENCING = 4
    NETWORK = 5
    POWER = 6
    PROCESSES = 7
    RESOURCES = 8
    DATA = 9
    CLUSTER = 10


@dataclass(frozen=True, slots=True)
class Spot:
    """What a fault hits: ``name`` is that of a node, a site, a cluster, the witness or a machine for services.

    ``machines`` are the machines that it stands for; ``instance`` is the one that is watched, and ``primary`` the
    node with its primary when the fault begins (both ``None`` outside a trial). ``record`` takes what a fault finds
    out itself, for the history of the trial of this number.
    """

    deployment: Deployment
    name: str
    machines: tuple[Node, ...]
    cluster: Cluster | None = None
    instance: Instance | None = None
    primary: str | None = None
    record: Callable[[Event], None] = lambda _: None
    trial: int = 0

    @property
    def machine_names(self) -> tuple[str, ...]:
        """The names of its machines."""
        return tuple(machine.name for machine in self.machines)

    @property
    def clusters(self) -> tuple[Cluster, ...]:
        """The clusters that the fault hits: ``cluster`` if set, else (for a site) all with a node in ``machines``."""
        if self.cluster is not None:
            return (self.cluster,)
        names = set(self.machine_names)
        return tuple(
            cluster for cluster in self.deployment.topology.clusters if names & {node.name for node in cluster.nodes}
        )


@dataclass(frozen=True, slots=True)
class Target(Spot):
    """A spot in a lab, whose machines can do more than servers."""

    deployment: Lab
    machines: tuple[Machine, ...]


Apply = Callable[[Target], Awaitable[float]]
Heal = Callable[[Target], Awaitable[None]]


def comes_back(target: Target) -> bool:
    """Return true, the default of ``Fault.returns``: the service should recover while the fault lasts."""
    return True


def waits_for_healing(target: Target) -> bool:
    """Return false: as a fault's ``returns``, this says that the service stays down until the fault is undone."""
    return False


def fits_all(cluster: Cluster) -> str:
    """Return "", the default of ``Fault.unfit``: there is no reason to skip the fault on any cluster."""
    return ""


@dataclass(frozen=True, slots=True)
class Fault:
    """A failure, or a planned operation, that can be injected and healed; everything that is its own is said here.

    ``apply`` returns when it took effect, in seconds of CLOCK_MONOTONIC; it may go on for a while after that
    moment. ``heal`` puts right what ``apply`` did, and is safe to call on a target that has nothing to heal, or on
    one where ``apply`` was killed halfway. ``heal_rank`` is its place where everything is healed; ``None`` where
    another fault's healing does as well. ``scope`` is what its target is: a fault of a node may be applied to
    several at once. ``needs`` names the capabilities it uses, ``proves`` what a trial of it shows. ``returns`` says
    of a target whether the service is expected back before the healing. ``unfit`` says why it can't be tried on a
    cluster (one site can't be split), empty where it can. ``role`` is the only role whose nodes it can hit:
    a trial that was to hit another role's node hits one of those.

    ``stack``: the only one on whose clusters it can be tried; ``None``: any. ``predicts`` is what is predicted where
    it hits the primary's node, ``None`` where that can't be said. ``gives_up`` and ``exempt`` say what a trial of it
    doesn't promise: commits, and the checks of these names; ``promises`` names the checks that are about this fault.

    ``needs_command``: even a cluster that heals itself needs a restore afterwards. ``stops_witness``: the fault also
    affects other clusters. ``hold_s`` is the least time for which a trial keeps a fault that stops the service.
    """

    name: str
    family: Family
    scope: Scope
    needs: tuple[type, ...]
    does: str
    expect: str
    proves: str
    apply: Apply
    heal: Heal
    heal_rank: HealRank | None
    returns: Callable[[Target], bool] = comes_back
    unfit: Callable[[Cluster], str] = fits_all
    role: Literal["primary", "standby"] | None = None
    predicts: Reaction | None = None
    gives_up: GivesUp = "target"
    exempt: tuple[str, ...] = ()
    promises: tuple[str, ...] = ()
    stack: StackName | None = None
    needs_command: bool = False
    stops_witness: bool = False
    hold_s: float = 0.0


def find(catalogue: dict[str, Fault], name: str) -> Fault:
    """Return the fault called ``name``, or raise ``UnknownName``."""
    if name not in catalogue:
        raise UnknownName("fault", name, sorted(catalogue), listed_by="tuchanka fault list")
    return catalogue[name]
