"""The stacks' names, and the plain facts about each that even the rooms below them need. It imports none of them."""

from dataclasses import dataclass
from typing import Literal, TypeAlias, assert_never, get_args

StackName: TypeAlias = Literal["pacemaker", "patroni"]
NAMES: tuple[StackName, ...] = get_args(StackName)
DEFAULT: StackName = "pacemaker"
"""The stack of a cluster that names none. Every image has it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Traits:
    """What sets a stack apart. No field has a default, so a new stack inherits nothing unasked."""

    journal_units: str
    """A regular expression for the syslog identifiers of all that takes part in a failover."""
    fences: bool
    """Whether it makes sure that a lost node is off, as the cluster's ``fencing`` says."""
    sets_watchdog: bool
    """Whether it gives the watchdog a timeout of its own, instead of the profile's."""
    always_starts_on_boot: bool
    """Whether a node takes part as soon as it has booted, whatever ``start_on_boot`` says."""
    standbys_follow_vip: bool
    """Whether a standby connects to the primary's VIP, not to its node."""
    drops_lost_synchronous: bool
    """Whether commits go on without the synchronous standbys that are lost, unless it is told to be strict."""
    has_etcd: bool
    """Whether its machines run etcd and a REST API, which need certificates of the cluster's own authority."""
    own_checks: tuple[str, ...]
    """The checks of a trial that look at what only this stack keeps."""
    secrets: tuple[str, ...]
    """The names of the passwords that the stack needs, other than the replication password."""
    collector: str | None
    """The module that tells Zabbix the state of its clusters, if there is one."""


PACEMAKER = Traits(
    journal_units=r"corosync(-qdevice)?|pacemaker.*|sbd|pgsqlms\(.*|IPaddr2\(.*|fence_.*",
    fences=True,
    sets_watchdog=False,
    always_starts_on_boot=False,
    standbys_follow_vip=True,
    drops_lost_synchronous=False,
    has_etcd=False,
    own_checks=("scores", "fail counts"),
    secrets=(),
    collector="tuchanka.stacks.pacemaker.collector",
)
PATRONI = Traits(
    journal_units=r"patroni@.*|patroni-guard|vip-manager",
    fences=False,
    sets_watchdog=True,
    always_starts_on_boot=True,
    standbys_follow_vip=False,
    drops_lost_synchronous=True,
    has_etcd=True,
    own_checks=(),
    secrets=("patroni_rewind", "patroni_api"),
    collector=None,
)


def traits_of(name: StackName) -> Traits:
    """Return those of a stack; mypy refuses a name without any."""
    match name:
        case "pacemaker":
            return PACEMAKER
        case "patroni":
            return PATRONI
        case _:
            assert_never(name)
