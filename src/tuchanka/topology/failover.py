"""The tables of a topology that govern a failover: fencing, Patroni's settings, and the helpers."""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from typing import Annotated, Literal, TypeAlias

from tuchanka.topology.key import Key

IPMI_AGENTS = frozenset(
    {"fence_ipmilan", "fence_ipmilanplus", "fence_idrac", "fence_ilo3", "fence_ilo4", "fence_ilo5", "fence_imm"}
)
"""The names of fence_ipmilan, whose program is ipmitool."""
BMC_USER = "fence"
"""Who may switch a machine by a BMC of the lab."""
FencingLevel: TypeAlias = Literal["device", "watchdog"]


@dataclass(frozen=True, slots=True)
class FencingDevice:
    """What switches a node off: an installed fence agent with its parameters.

    The password is in ``password_file`` (absolute), or, of a BMC that the lab makes, the lab's own (``bmc``).
    """

    node: str
    agent: Annotated[str, Key("a fence agent that Debian has, like `fence_ipmilan` or `fence_redfish`", "AgentName")]
    parameters: Annotated[
        Mapping[str, str],
        Key(
            "its parameters: strings, numbers or booleans; none of them a secret",
            "AgentValue",
            names="AgentParameter",
            default={},
        ),
    ]
    password_file: Annotated[
        str | None,
        Key(
            "a file whose only line is the device's password; a relative path begins at the topology file's folder",
            "FilePath",
        ),
    ] = None
    bmc: bool = False
    resource: Annotated[str | None, Key("adopted: Pacemaker's resource", "OwnName")] = None


@dataclass(frozen=True, slots=True)
class Fencing:
    """What makes sure that a lost node is off: ``levels`` in the order in which they are tried, a device per node."""

    levels: Annotated[
        tuple[FencingLevel, ...],
        Key("what makes sure that a lost node is off, in this order: `device`, `watchdog`, or both", most=2),
    ] = ("watchdog",)
    devices: Annotated[
        tuple[FencingDevice, ...],
        Key("with the level `device`, a table for each node that has no `bmc`", names="HostName", default={}),
    ] = ()

    @property
    def watchdog(self) -> bool:
        """Whether a lost node's own watchdog is counted on."""
        return "watchdog" in self.levels

    @property
    def device(self) -> bool:
        """Whether devices are asked to switch nodes off."""
        return "device" in self.levels

    def device_of(self, node: str) -> FencingDevice | None:
        """Return what switches the node off."""
        return next((device for device in self.devices if device.node == node), None)


WATCHDOG = Fencing()
"""The nodes' own watchdogs alone."""


@dataclass(frozen=True, slots=True)
class Patroni:
    """What a cluster's Patroni is told: a profile, and the keys that differ from it, by Patroni's own names."""

    profile: Annotated[
        Literal["default", "tight"], Key("`default`: Patroni's own values; `tight`: the least that it accepts")
    ] = "default"
    watchdog: Annotated[
        Literal["off", "automatic", "required"],
        Key(
            "whether a node's watchdog resets it when its Patroni no longer renews the lease: `off`, `automatic` "
            "(if there is one), `required` (without one it can't be primary)",
            change="never",
        ),
    ] = "automatic"
    keys: Mapping[str, int] = field(default_factory=dict)
    plain_api: Annotated[
        bool, Key("the REST API answers plain HTTP beside HTTPS on its port, as for the checks of a load balancer")
    ] = True


@dataclass(frozen=True, slots=True)
class Helpers:
    """What is added to the stock stack, each on or off; docs/reference/failover.md says what each is for."""

    first_aid: Annotated[bool, Key("a server that crashed or hangs is started again within the monitor")] = True
    postgres_watch: Annotated[
        bool, Key("first aid comes the moment a server ends or is stopped, not with the next monitor")
    ] = True
    pacemaker_watch: Annotated[
        bool, Key("cluster daemons that hang are killed, a controller that sleeps is woken")
    ] = True
    paf_order: Annotated[bool, Key("the most advanced standby is promoted first")] = True
    paf_shortcuts: Annotated[bool, Key("PAF skips what it need not ask during a failover")] = True
    forget_address: Annotated[bool, Key("when the primary's address moves, nodes forget where it was")] = True
    refuse_elsewhere: Annotated[bool, Key("connections to a VIP that is on another node are refused")] = True
    caught_up: Annotated[
        bool, Key('the agent that `failback = "automatic"` waits for; without it that is an error')
    ] = True
    fencing_at_once: Annotated[
        bool, Key("the watchdog's time counts from when a fencing device is asked", change="fence agent")
    ] = True


ALL = Helpers()
STOCK = Helpers(*(False for _ in fields(Helpers)))
"""Plain PAF and plain Pacemaker."""
