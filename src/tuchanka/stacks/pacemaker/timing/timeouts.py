"""Every timeout of a cluster: what each is for, and the named profiles, a whole and consistent set each. Pure.

Every profile passes every rule of ``rules``:

``fast``      a lab, or sites joined by a metro link; the starting values are tuned on a real lab.
``steady``    the default for production: longer tokens, room for a busy machine.
``cautious``  after the SUSE formula for diskless SBD with a quorum device: rather slow than wrong.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Annotated, Literal

from tuchanka.topology.failover import ALL, WATCHDOG, Fencing, Helpers

NOTED_MS = 300
STEADY_LINK_MS = 5000
KNET_ROUND_MS = 200
"""knet sends pings and checks its links at this interval. Source: libknet.h, KNET_THREADS_TIMER_RES."""
LEAST_PAIR_LINK_MS, LONGEST_PAIR_HOLD_MS = 500, 180
LEAST_STANDBY_PATIENCE_S = 2.0
REPLAY_BUSY = 48
"""A promotion that times out begins its replay anew, and would never end. So it gets a day by default."""
MONITOR_BUSY = 3
"""With first aid Pacemaker gives a monitor so many times its timeout."""


@dataclass(frozen=True, slots=True)
class Timing:
    """All timeouts of a cluster; the unit is the end of each name. ``profile`` says what they were derived from.

    The timeouts' names are also the keys of ``[timing]`` in the topology. ``quorum_device``, ``helpers``,
    ``fencing`` (its levels alone) and ``archive`` are what rules and predictions depend on beside them.
    """

    profile: str
    token_ms: Annotated[int, "Corosync: a node that is silent for this time is declared lost"]
    consensus_ms: Annotated[int, "Corosync: the time allowed for agreeing on a new membership"]
    qdevice_timeout_ms: Annotated[
        int,
        (
            "quorum device: how long its vote is valid. By default this is two keepalive intervals, derived "
            "from `token_ms`, `consensus_ms` and `qdevice_sync_timeout_ms`"
        ),
    ]
    qdevice_sync_timeout_ms: Annotated[
        int,
        "quorum device: how long Corosync waits for the device's vote after a membership change",
    ]
    watchdog_s: Annotated[
        int,
        "`SBD_WATCHDOG_TIMEOUT`: the watchdog resets a node when sbd hasn't fed it for this time",
    ]
    sbd_servant_s: Annotated[int, "sbd (`-I`): Corosync and Pacemaker may be silent for this time plus 1 s"]
    stonith_watchdog_timeout_ms: Annotated[
        int,
        "Pacemaker: after this time a lost node counts as reset by its watchdog",
    ]
    dc_deadtime_s: Annotated[int, "Pacemaker: how long the first election waits for other nodes"]
    device_timeout_s: Annotated[
        int,
        (
            "the timeout of a fencing device before the next level is tried; with the helpers, the "
            "device has the watchdog's wait instead"
        ),
    ]
    device_monitor_s: Annotated[int, "the monitor interval of a fencing device"]
    device_start_s: Annotated[
        int,
        "the timeout of a fencing device's start and monitor operations; a start blocks all other actions",
    ]
    device_delay_s: Annotated[int, "with two nodes and no witness, the delay before the first node is fenced"]
    monitor_primary_s: Annotated[int, "resource agent: monitor interval of the primary"]
    monitor_standby_s: Annotated[int, "resource agent: monitor interval of a standby"]
    monitor_timeout_s: Annotated[
        int,
        "resource agent: timeout of a monitor operation with its first aid; a busy node gets three times as long",
    ]
    hang_timeout_s: Annotated[
        int, "resource agent: a PostgreSQL server that doesn't answer for this time is killed and restarted"
    ]
    storage_timeout_s: Annotated[
        int, "resource agent: a primary whose storage stalls for this time is replaced by a standby"
    ]
    first_aid_again_s: Annotated[
        int, "resource agent: if PostgreSQL fails again within this time, Pacemaker recovers it instead of the agent"
    ]
    start_timeout_s: Annotated[int, "resource agent: timeout of start"]
    stop_timeout_s: Annotated[
        int,
        "resource agent: timeout of stop, after which the node is fenced; first aid kills the server 3 s earlier",
    ]
    promote_timeout_s: Annotated[
        int, "resource agent: timeout of promote; with first aid, the longest time without progress"
    ]
    demote_timeout_s: Annotated[
        int, "resource agent: timeout of demote; with first aid, the longest time without progress"
    ]
    busy_timeout_s: Annotated[
        int, "resource agent: timeout of a demote that makes progress; 48 times that for promote"
    ]
    notify_timeout_s: Annotated[int, "resource agent: timeout of notify"]
    failure_forgotten_s: Annotated[int, "Pacemaker: a resource's fail count expires after this time"]
    vip_monitor_s: Annotated[int, "VIP: monitor interval"]
    vip_timeout_s: Annotated[int, "VIP: timeout of each operation"]
    wal_retrieve_retry_interval_ms: Annotated[int, "PostgreSQL: how long a standby waits before it reconnects"]
    wal_sender_timeout_ms: Annotated[int, "PostgreSQL: a standby that is silent for this time is dropped"]
    wal_receiver_timeout_ms: Annotated[
        int, "PostgreSQL: a standby disconnects from a primary that is silent for this time"
    ]
    tcp_user_timeout_ms: Annotated[
        int,
        (
            "PostgreSQL: a standby abandons a connection or a connection attempt that is unanswered for this "
            "time, such as an attempt to reach the VIP on a dead node"
        ),
    ]
    archive_push_timeout_s: Annotated[
        int, "archive: the timeout of a push while the unarchived WAL exceeds its limit"
    ]
    archive_fetch_timeout_s: Annotated[int, "archive: the timeout for fetching one WAL segment"]
    # the cluster
    quorum_device: bool = True
    helpers: Helpers = ALL
    fencing: Fencing = WATCHDOG
    archive: bool = False
    # on servers: what a fence agent waits by its own parameters, and whether any commit waits for a standby
    device_waits: float = 0.0
    synchronous: bool = True
    # on servers: commits wait for a standby that learns of a new primary by nothing but TCP's own attempts
    waits_for_tcp: bool = False
    # adopted: corosync-qdevice and corosync-qnetd run with their default options
    stock_qdevice: bool = False
    # adopted: the fencing devices keep their agents, also beside the helpers
    stock_fence_agents: bool = False
    # the slowest watchdog resets its node after this multiple of ``watchdog_s``
    reset_factor: float = 1.0
    # whether any instance, and whether every instance, is a synchronous pair with a keeper
    has_pairs: bool = False
    only_pairs: bool = False

    @property
    def least_dc_deadtime_s(self) -> int:
        """The shortest ``dc-deadtime`` with which a starting node waits for a whole token timeout."""
        return max(1, -(-self.token_ms // 1000) - 1)

    @property
    def standby_patience_s(self) -> float:
        """The seconds that a two-node synchronous instance waits for a stalled standby, as for a silent node."""
        return max((self.token_ms + self.consensus_ms) / 1000, LEAST_STANDBY_PATIENCE_S)

    @property
    def reset_ms(self) -> int:
        """How long after it was fed last the slowest watchdog resets its node."""
        return round(self.reset_factor * self.watchdog_s * 1000)

    @property
    def watchdog_term(self) -> str:
        """The watchdog's reset time as text for a rule, such as "2 x SBD_WATCHDOG_TIMEOUT 5 s"."""
        factor = "" if self.reset_factor == 1 else f"{self.reset_factor:g} x "
        return f"{factor}SBD_WATCHDOG_TIMEOUT {self.watchdog_s} s"

    @property
    def decision_ms(self) -> int:
        """How long a side that was cut off takes to know that it has no quorum, after the change of the membership.

        It waits for the quorum device. Without one Pacemaker alone has to note the loss (0.1 to 0.28 s, measured).
        """
        return self.qdevice_sync_timeout_ms if self.quorum_device else NOTED_MS

    @property
    def counts_at_once(self) -> bool:
        """Whether the wait for the watchdog begins when the fencing device is called, not when it has failed.

        That needs both fencing levels, and tuchanka's wrapper of the fence agent, which ``stock`` setups lack.
        """
        is_wrapped = not (self.helpers.stock or self.stock_fence_agents)
        return is_wrapped and self.fencing.device and self.fencing.watchdog

    def longest_s(self, action: Literal["promote", "demote", "monitor"]) -> int:
        """Return the action's timeout in the CIB, in seconds; it is shorter with plain PAF (``helpers.stock``).

        tuchanka's resource agent ends a hung action itself, and gets more time, because a monitor that is late on a
        busy machine would have a working server recovered.
        """
        plain, busy = {
            "promote": (self.promote_timeout_s, REPLAY_BUSY * self.busy_timeout_s),
            "demote": (self.demote_timeout_s, self.busy_timeout_s),
            "monitor": (self.monitor_timeout_s, MONITOR_BUSY * self.monitor_timeout_s),
        }[action]
        return plain if self.helpers.stock else max(plain, busy)

    @property
    def device_forgiven_s(self) -> int:
        """The seconds after which a fencing device's failure expires: later than its next monitor could fail."""
        return self.device_monitor_s + self.device_start_s + 5

    @property
    def is_short_steady(self) -> bool:
        """Whether the timing profile is ``steady``, with a Corosync token timeout no longer than its default."""
        return self.profile == STEADY.profile and self.token_ms <= STEADY.token_ms

    @property
    def token_hold_ms(self) -> int:
        """How long Corosync's idle ring holds the token; the token's timeout can begin that long before a fault.

        A short hold gives a pair's link the time to come back after a cut. Source of the default: totemconfig.c.
        """
        default = int(int(self.token_ms / 4.2) * 0.8 - 10)
        return min(default, LONGEST_PAIR_HOLD_MS) if self.has_pairs and self.is_short_steady else default

    @property
    def knet_ping_interval_ms(self) -> int:
        """How often knet pings each other node. A pair's link goes down early, so it has to come back quickly."""
        return KNET_ROUND_MS if self.has_pairs else max(self.token_ms // 4, KNET_ROUND_MS)

    @property
    def knet_ping_timeout_ms(self) -> int:
        """How long a link may be silent until nothing is sent over it any more.

        corosync.conf(5) derives it from the token: half of it, so that traffic moves to another link before the token
        is lost. All links are active. Under a short token that is one round of the thread that compares, and one that
        wakes up 10 ms late cuts a healthy node off. So it is five pings. With the short token of ``steady`` the link
        also outlasts token and consensus, since a link that was given up needs two seconds to come back.

        A pair's link goes down before the token is lost, so that both nodes treat a one-way cut as a complete
        cut (see ``one_way``), but never after a single lost ping.
        """
        if self.has_pairs:
            return max(self.token_ms * 7 // 10, LEAST_PAIR_LINK_MS)
        return max(5 * self.knet_ping_interval_ms, STEADY_LINK_MS if self.is_short_steady else 0)

    @property
    def watch_patience_s(self) -> float:
        """The seconds for which tuchanka's ``pacemaker-watch`` lets a cluster daemon hang before killing it.

        sbd needs up to three of its loops to accept a restarted daemon, and they have to end before the watchdog
        fires.
        """
        return self.watchdog_s / 6

    @property
    def stopped_patience_s(self) -> float:
        """The seconds after which a suspended postmaster is killed; a debugger needs less for a stack trace."""
        return self.hang_timeout_s / 6


FAST = Timing(
    profile="fast",
    token_ms=400,
    consensus_ms=480,
    qdevice_timeout_ms=1280,
    qdevice_sync_timeout_ms=800,
    watchdog_s=3,
    sbd_servant_s=1,
    # Exactly watchdog + sync_timeout + the slack that the safety margin asks for.
    stonith_watchdog_timeout_ms=4300,
    dc_deadtime_s=2,
    # One second: so much later the watchdog's time begins where the device died with its node.
    device_timeout_s=1,
    device_monitor_s=10,
    device_start_s=5,
    device_delay_s=2,
    monitor_primary_s=2,
    monitor_standby_s=3,
    monitor_timeout_s=11,
    hang_timeout_s=3,
    # Most storage that says nothing only pauses; to have the node fenced costs more than to wait for that.
    storage_timeout_s=15,
    first_aid_again_s=10,
    start_timeout_s=30,
    stop_timeout_s=10,
    promote_timeout_s=15,
    demote_timeout_s=15,
    busy_timeout_s=1800,
    notify_timeout_s=10,
    failure_forgotten_s=60,
    vip_monitor_s=3,
    vip_timeout_s=10,
    wal_retrieve_retry_interval_ms=100,
    wal_sender_timeout_ms=3000,
    wal_receiver_timeout_ms=5000,
    # A standby's attempt to connect to a VIP that no node holds: the walreceiver knows no connect_timeout.
    tcp_user_timeout_ms=1000,
    archive_push_timeout_s=60,
    archive_fetch_timeout_s=2,
)

STEADY = Timing(
    profile="steady",
    # The watchdog ends a pause after 4 s in any case.
    token_ms=2000,
    consensus_ms=2400,
    qdevice_timeout_ms=5900,
    # After a cut in one direction, a pair's nodes report to the witness at most token_ms apart; see ``one_way``.
    qdevice_sync_timeout_ms=3000,
    watchdog_s=5,
    sbd_servant_s=2,
    stonith_watchdog_timeout_ms=8500,
    dc_deadtime_s=10,
    device_timeout_s=5,
    device_monitor_s=30,
    device_start_s=10,
    device_delay_s=5,
    monitor_primary_s=10,
    monitor_standby_s=11,
    monitor_timeout_s=20,
    hang_timeout_s=5,
    storage_timeout_s=15,
    first_aid_again_s=300,
    start_timeout_s=60,
    stop_timeout_s=30,
    promote_timeout_s=30,
    demote_timeout_s=60,
    busy_timeout_s=1800,
    notify_timeout_s=30,
    failure_forgotten_s=60,
    vip_monitor_s=10,
    vip_timeout_s=20,
    wal_retrieve_retry_interval_ms=1000,
    wal_sender_timeout_ms=10000,
    wal_receiver_timeout_ms=10000,
    tcp_user_timeout_ms=2000,
    archive_push_timeout_s=60,
    archive_fetch_timeout_s=5,
)

STEADY_WITH_WITNESS: Mapping[str, int] = MappingProxyType(
    {"token_ms": 3000, "consensus_ms": 3600, "qdevice_sync_timeout_ms": 4000, "stonith_watchdog_timeout_ms": 10000}
)
"""With these, half of the nodes, which depend on the witness's vote, also survive a pause of 4 s under ``steady``."""

CAUTIOUS = Timing(
    profile="cautious",
    token_ms=5000,
    consensus_ms=6000,
    qdevice_timeout_ms=16000,
    qdevice_sync_timeout_ms=10000,
    # SUSE's crmsh: the watchdog outlasts sync_timeout by 5 s, stonith-watchdog-timeout is twice the watchdog.
    watchdog_s=15,
    sbd_servant_s=3,
    stonith_watchdog_timeout_ms=30000,
    dc_deadtime_s=20,
    device_timeout_s=10,
    device_monitor_s=60,
    device_start_s=20,
    device_delay_s=10,
    # The operations as PAF's own documentation suggests them.
    monitor_primary_s=15,
    monitor_standby_s=16,
    monitor_timeout_s=30,
    hang_timeout_s=10,
    storage_timeout_s=30,
    first_aid_again_s=600,
    start_timeout_s=60,
    stop_timeout_s=60,
    promote_timeout_s=30,
    demote_timeout_s=120,
    busy_timeout_s=1800,
    notify_timeout_s=60,
    failure_forgotten_s=60,
    vip_monitor_s=10,
    vip_timeout_s=20,
    wal_retrieve_retry_interval_ms=5000,
    wal_sender_timeout_ms=30000,
    wal_receiver_timeout_ms=30000,
    tcp_user_timeout_ms=5000,
    archive_push_timeout_s=60,
    archive_fetch_timeout_s=10,
)

PROFILES: Mapping[str, Timing] = MappingProxyType({one.profile: one for one in (FAST, STEADY, CAUTIOUS)})
