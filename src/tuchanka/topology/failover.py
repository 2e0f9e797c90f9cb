"""The tables of a topology that govern a failover: fencing, Patroni's settings, and the helpers."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, Literal, TypeAlias

from tuchanka.topology.key import Key

IPMI_AGENTS = frozenset(
    {"fence_ipmilan", "fence_ipmilanplus", "fence_idrac", "fence_ilo3", "fence_ilo4", "fence_ilo5", "fence_imm"}
)
"""The names of fence_ipmilan, whose program is ipmitool."""
BMC_USER = "fence"
"""Who may switch a machine by a BMC of the lab."""
HYPERVISOR_AGENT, HYPERVISOR_LOGIN = "fence_virsh", "fence-"
"""The agent that reaches a lab's libvirt, and what precedes a node's name in the login that can stop the node."""
FencingLevel: TypeAlias = Literal["device", "watchdog"]


@dataclass(frozen=True, slots=True)
class FencingDevice:
    """What switches a node off: an installed fence agent with its parameters.

    The password is in ``password_file`` (absolute), or is the lab's own if the lab provides the device (``bmc``).
    """

    node: str
    agent: Annotated[str, Key("the name of a fence agent, such as `fence_ipmilan` or `fence_redfish`", "AgentName")]
    parameters: Annotated[
        Mapping[str, str],
        Key(
            "the fence agent's parameters: strings, numbers or booleans, without secrets",
            "AgentValue",
            names="AgentParameter",
            default={},
        ),
    ]
    password_file: Annotated[
        str | None,
        Key(
            "a file that contains only the device's password; a relative path starts at the topology file's "
            "directory",
            "FileOrVariable",
        ),
    ] = None
    bmc: bool = False
    resource: Annotated[
        str | None, Key("adopted clusters only: the name of the device's Pacemaker resource", "OwnName")
    ] = None


@dataclass(frozen=True, slots=True)
class Fencing:
    """What makes sure that a lost node is off: ``levels`` in the order in which they are tried, a device per node."""

    levels: Annotated[
        tuple[FencingLevel, ...],
        Key("the fencing methods, in the order in which they are tried: `device`, `watchdog`, or both", most=2),
    ] = ("watchdog",)
    devices: Annotated[
        tuple[FencingDevice, ...],
        Key("for the level `device`: a table for each node that has no `bmc`", names="HostName", default={}),
    ] = ()
    commit_fence: Annotated[
        bool,
        Key(
            "for a cluster of synchronous pairs: promote the standby as soon as the old primary can no longer "
            "acknowledge a commit, without waiting for its reset; by default true for such a cluster under "
            "Pacemaker with the level `watchdog`",
            default=None,
            change="in place",
        ),
    ] = False

    @property
    def watchdog(self) -> bool:
        """Whether a node's watchdog is one of the fencing levels."""
        return "watchdog" in self.levels

    @property
    def device(self) -> bool:
        """Whether devices are asked to switch nodes off."""
        return "device" in self.levels

    def device_of(self, node: str) -> FencingDevice | None:
        """Return the node's fencing device; ``None`` if it has none."""
        return next((device for device in self.devices if device.node == node), None)


WATCHDOG = Fencing()
"""The nodes' own watchdogs alone."""


@dataclass(frozen=True, slots=True)
class Patroni:
    """What a cluster's Patroni is told: a profile, and the keys that differ from it, by Patroni's own names."""

    profile: Annotated[
        Literal["default", "tight"],
        Key(
            "the timing of Patroni: `default` has Patroni's defaults, `tight` the lowest values that Patroni accepts"
        ),
    ] = "default"
    watchdog: Annotated[
        Literal["off", "automatic", "required"],
        Key(
            "whether the watchdog resets a primary whose Patroni stops renewing the leader lock: `off`, "
            "`automatic` (if the node has a watchdog), or `required` (a node without a watchdog is not promoted); "
            "by default `required`",
            default=None,
        ),
    ] = "automatic"
    keys: Mapping[str, int] = field(default_factory=dict)
    plain_api: Annotated[
        Literal["read", True, False],
        Key(
            "which requests the REST API also accepts by plain HTTP on its HTTPS port: `read` for GET, HEAD and "
            "OPTIONS, such as a load balancer's health checks, true for all, or false for none; by default `read`",
            default=None,
        ),
    ] = True


@dataclass(frozen=True, slots=True)
class Helpers:
    """Whether Pacemaker runs with tuchanka's additions; node/agent/README.md describes them."""

    stock: Annotated[bool, Key("turn all helpers off, for stock PAF and Pacemaker", change="fence agent")] = False


ALL = Helpers()
STOCK = Helpers(stock=True)
"""Plain PAF and plain Pacemaker."""


@dataclass(frozen=True, slots=True)
class Synchronous:
    """Synchronous replication: how many standbys must confirm a commit, and which are asked first.

    ``method`` is PostgreSQL's ``FIRST`` or ``ANY``. With ``other_site_first`` the list is rendered per node,
    the nodes of the other sites before those of its own, so that it is right whichever node is primary.
    """

    method: Annotated[
        Literal["FIRST", "ANY"],
        Key("the method of `synchronous_standby_names`: `FIRST` (by priority) or `ANY` (quorum)", default="FIRST"),
    ]
    count: Annotated[
        int,
        Key(
            "the number of standbys that must confirm a commit; by default 1, or under Patroni with several sites "
            "the number of copies in the largest site",
            default=None,
            least=1,
            most=100,
        ),
    ]
    other_site_first: Annotated[
        bool,
        Key(
            "list the standbys of other sites first in each node's `synchronous_standby_names`; by default true "
            "under Pacemaker with `FIRST`, if a site has several copies but not all",
            default=None,
        ),
    ] = False
    fallback: Annotated[
        bool,
        Key(
            "for two copies: the primary commits alone while its standby is lost, and that standby is not promoted "
            "until it has caught up; by default true, but under Pacemaker only for two nodes with a witness",
            default=None,
        ),
    ] = False
    max_wait_s: Annotated[
        int,
        Key(
            "with `fallback`, under Pacemaker: how long commits may wait for a standby that is busy but makes "
            "progress; by default `10m`; with `0s`, a batch job can make the primary run alone",
            "Wait",
            called="max_wait",
            default=None,
        ),
    ] = 0
    crash_failover: Annotated[
        bool,
        Key(
            "with `fallback`, under Pacemaker: after a crash of the primary, the standby takes over if that is "
            "clearly faster than the crash recovery; by default true",
            default=None,
        ),
    ] = False
    through_vip: Annotated[
        bool,
        Key(
            "with `fallback`, under Pacemaker: the standby connects to the primary's VIP instead of the other node",
            change="never",
            hint="keep the applied value; if your file lacks the key, add `through_vip = true` to `synchronous`",
        ),
    ] = False
