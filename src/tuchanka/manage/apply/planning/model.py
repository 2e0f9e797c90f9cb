"""The data of a plan: each difference, its origin, and what it takes to end it."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Literal, get_args

from tuchanka.base.errors import DeploymentError, Problem
from tuchanka.cluster.contract.configuration import Consequence
from tuchanka.cluster.deployment.revision import Stamp
from tuchanka.migrations.changed_defaults import NewDefault
from tuchanka.migrations.servers.migration import Migration
from tuchanka.postgres.sizing import Sizing
from tuchanka.topology.single_server import Inheritance
from tuchanka.topology.types import Cluster

TAKE_OVER = "review the plan, add the changes that you want to keep to the topology, and pass --take-over"
Kind = Literal["file", "secret", "programs", "setting", "shared", "requirement", "data", "trust", "database"]
Origin = Literal[
    "topology",
    "version",
    "pending",
    "first aid",
    "hand",
    "given",
    "unknown",
    "adopted",
    "required",
    "lost",
    "removed",
]
"""Why something isn't as wanted.

``version``: another version of tuchanka wrote it. ``pending``: the files are right, and the server runs with
something else. ``given``: a secret was changed by hand, or in the file that the topology names for it.
``unknown``: by hand, or by a version that kept no record. ``adopted``: there is no record of what was
applied last. ``required``: an instance's ``requires`` names it. ``lost``: it was there once.
``removed``: the topology no longer declares this database, role or membership.
"""


@dataclass(frozen=True, slots=True)
class Difference:
    """A deviation from the topology. ``where`` is a machine, or a cluster for its shared configuration.

    The kind ``database`` is about a declared database or role, and its ``where`` is an instance.

    ``subject`` is a path, a parameter or a key; ``lines`` say what differs, without secrets. ``instance``: it is
    about this one's servers. ``asked``: the topology says something else of it than when it was last applied.
    ``dormant``: what is there may come into force with the next reload or restart. ``overrides`` are the files that
    set a parameter beside ours, ``direction`` says whether a number is to go up (1) or down (-1).
    ``outdated``: this version of tuchanka renders it otherwise than the version that applied it, or may do so.
    ``paths`` are the files of a difference of the kind ``programs``.
    """

    where: str
    kind: Kind
    subject: str
    origin: Origin
    consequence: Consequence
    lines: tuple[str, ...] = ()
    instance: str = ""
    asked: bool = False
    dormant: bool = False
    overrides: tuple[str, ...] = ()
    direction: int = 0
    outdated: bool = False
    paths: tuple[str, ...] = ()

    @property
    def by_hand(self) -> bool:
        """Whether an administrator may have made this difference."""
        return self.origin in {"hand", "given", "unknown"}


@dataclass(frozen=True, slots=True)
class Takeover:
    """An instance's takeover of the single ``server`` on a node, with lines for what is ``kept`` and ``changed``."""

    instance: str
    node: str
    server: str
    kept: tuple[str, ...]
    changed: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class FormerOwner:
    """Another deployment's installation on a witness or a ``machine`` for services, without a sign of life.

    ``doubt`` says why that deployment is not known to be lost. Its ``archive`` stays. The takeover frees the
    ``paths`` and the ``ports``, and also the vote if the machine ``has_voter``.
    """

    machine: str
    doubt: str = ""
    archive: str = ""
    paths: tuple[str, ...] = ()
    ports: tuple[int, ...] = ()
    has_voter: bool = False


@dataclass(frozen=True, slots=True)
class Unseen:
    """``what`` part of a ``cluster`` could not be compared, and why. ``is_shared``: that part is its CIB or DCS."""

    cluster: str
    what: str
    is_shared: bool = False


@dataclass(frozen=True, slots=True)
class ReplicaRestart:
    """The restart of an ``instance`` on a ``replica``, for the parameters in ``settings`` where those are known.

    ``limits`` are its new values of those limits, such as max_connections, that change on the primary.
    """

    replica: str
    instance: str
    settings: tuple[str, ...]
    limits: Mapping[str, int]


@dataclass(frozen=True, slots=True)
class Plan:
    """All differences between a topology and a deployment. ``keys`` are the lines of ``topology.differ``.

    ``asked`` maps a machine to the files that the topology changes there, whether or not they are written already.
    ``primaries`` maps an instance to its primary's node. ``silent`` maps a machine that couldn't be asked to why not;
    ``unseen`` has what else could not be compared. The machines that are ``bare`` are not installed yet, or were
    reinstalled. The clusters that are ``new`` are to be created; the ``idle`` clusters of a lab wait for ``up``.
    ``stamps`` has the version on each machine, ``migrations`` what a cluster has yet to complete, ``unfinished`` the
    outdated files of each machine that an interrupted ``apply`` may not have put in force. ``warnings`` are risks
    that ``apply`` neither removes nor refuses. ``sizings`` are the settings that follow from memory and disks.
    ``inheritance`` is what ``apply`` records for the instances with ``data_from``; it may contain secrets.
    In the clusters that are ``alone``, a synchronous pair is running alone. ``replicas`` maps each replica that
    answers to the work that it needs, if any; the ``edited_replicas`` have manual changes, and are left alone. The
    ``silent_replicas`` are left alone, too. The bare machines with ``former_owners`` are taken over.
    ``new_defaults`` are the changed keys that the topology's file omits.
    ``lockouts`` are the connected clients that the new rules would refuse.
    ``replica_restarts`` are a part of the work of the ``replicas``.
    """

    keys: tuple[str, ...] = ()
    differences: tuple[Difference, ...] = ()
    asked: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    primaries: Mapping[str, str] = field(default_factory=dict)
    silent: Mapping[str, str] = field(default_factory=dict)
    unseen: tuple[Unseen, ...] = ()
    bare: tuple[str, ...] = ()
    new: tuple[str, ...] = ()
    idle: tuple[str, ...] = ()
    obstacles: tuple[Problem, ...] = ()
    stamps: Mapping[str, Stamp] = field(default_factory=dict)
    migrations: tuple[tuple[str, Migration], ...] = ()
    unfinished: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    warnings: tuple[Problem, ...] = ()
    sizings: tuple[Sizing, ...] = ()
    alone: tuple[str, ...] = ()
    takeovers: tuple[Takeover, ...] = ()
    inheritance: Mapping[str, Inheritance] = field(default_factory=dict, repr=False)
    replicas: Mapping[str, str] = field(default_factory=dict)
    edited_replicas: tuple[str, ...] = ()
    silent_replicas: Mapping[str, str] = field(default_factory=dict)
    former_owners: tuple[FormerOwner, ...] = ()
    new_defaults: tuple[NewDefault, ...] = ()
    lockouts: tuple[Problem, ...] = ()
    replica_restarts: tuple[ReplicaRestart, ...] = ()

    @property
    def empty(self) -> bool:
        """Whether nothing that could be observed differs from the topology."""
        if self.edited_replicas or any(self.replicas.values()):
            return False
        return not (self.keys or self.differences or self.bare or self.new or self.migrations or self.unfinished)

    def has_all_primaries(self, cluster: Cluster) -> bool:
        """Say whether a primary of each of the cluster's instances was observed."""
        return all(instance.name in self.primaries for instance in cluster.instances)

    def list_uncompared(self) -> list[str]:
        """Return the machines and subjects that could not be compared, each with the reason."""
        silent = (f"{machine}: {why}" for machine, why in {**self.silent, **self.silent_replicas}.items())
        return [*silent, *(part.what for part in self.unseen)]


def as_warnings(problems: Iterable[Problem]) -> tuple[Problem, ...]:
    """Return the problems with the severity of a warning."""
    return tuple(replace(problem, severity="warning") for problem in problems)


def refuse_first(*obstacles: Problem | None) -> None:
    """Raise the first obstacle as a ``DeploymentError``, if there is any."""
    for obstacle in filter(None, obstacles):
        raise DeploymentError(obstacle.what, where=obstacle.where, hint=obstacle.hint, code="obstacle")


def is_taken(difference: Difference, *, take_over: bool) -> bool:
    """Say whether ``apply`` corrects a difference; one that may be a manual change needs ``take_over``.

    It corrects what belongs to a PostgreSQL instance, what the topology changes (``asked``), what another version of
    tuchanka wrote (``outdated``), and secrets from the user's files (``given``).
    """
    if difference.kind == "database":
        return take_over if difference.by_hand else difference.origin in {"topology", "removed"}
    is_ours = difference.instance or difference.asked or difference.outdated or difference.origin == "given"
    return bool(is_ours) and (take_over or not difference.by_hand)


def find_gravest_consequence(consequences: Iterable[Consequence]) -> Consequence:
    """Return the most disruptive of the consequences."""
    return max(consequences, key=get_args(Consequence).index, default="nothing")
