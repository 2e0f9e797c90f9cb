"""What a Patroni cluster is told: its profile and single keys, and what Patroni itself would make of them. Pure."""

import math
from dataclasses import dataclass, fields, replace
from typing import Annotated, Any

from tuchanka.topology.instance import Instance
from tuchanka.topology.prediction import Phase, Prediction, Reaction, RuleResult
from tuchanka.topology.types import Cluster

DYNAMIC = 'Patroni, "Dynamic Configuration Settings"'
ELECTION_MS = 1000
"""etcd's own election timeout; a follower waits for up to twice as long."""
SLACK_S = 5
"""What the documentation leaves a primary to end its clients' connections."""
WATCHDOG_S = 5
"""Patroni's default ``safety_margin``: so long before the end of the lease the watchdog resets the node."""
# Calibrated on nspawn.
EXPIRES_S, RACE_S, PROMOTED_S, VIP_S, WRITE_S, RECOVERED_S = 0.5, 2.0, 0.5, 0.2, 0.1, 2.0
RELEASED_S = 0.5
FIRST_WRITE = Phase("first write", WRITE_S, "calibrated: clients reconnect")
PROMOTION = (
    Phase("promoted", PROMOTED_S, "calibrated"),
    Phase("VIP up", VIP_S, "measured time until vip-manager moves the virtual IP address to the new primary"),
    FIRST_WRITE,
)
ANY_LAG = 1 << 50
"""Patroni has no value that switches ``maximum_lag_on_failover`` off."""
LEAST_TTL_S, LEAST_LOOP_WAIT_S, LEAST_RETRY_TIMEOUT_S = 20, 1, 3


@dataclass(frozen=True, slots=True)
class Settings:
    """Patroni's dynamic configuration, as far as it decides on reactions and promises; seconds and bytes.

    The names are Patroni's own, and the keys of ``[clusters.CLUSTER.patroni]``; the defaults are Patroni's, too.
    ``profile`` says what they were derived from. ``safety_margin`` follows from the cluster's reset factor.
    """

    profile: str = "default"
    ttl: Annotated[
        int, "the duration of the primary's lease in etcd; a silent primary is replaced when it expires"
    ] = 30
    loop_wait: Annotated[int, "how often Patroni checks PostgreSQL and renews the lease"] = 10
    retry_timeout: Annotated[int, "how long Patroni retries when etcd or PostgreSQL doesn't answer"] = 10
    primary_start_timeout: Annotated[int, "how long a primary that crashed may take to recover in place"] = 300
    maximum_lag_on_failover: Annotated[int, "a standby that lacks more bytes of WAL is not promoted"] = 1048576
    failsafe_mode: Annotated[bool, "without etcd, the primary keeps running while it reaches every other member"] = (
        False
    )
    synchronous_mode_strict: Annotated[bool, "without a synchronous standby, commits wait"] = False
    watchdog: Annotated[str, "whether a watchdog resets the primary's node if Patroni hangs"] = "automatic"
    safety_margin: int = WATCHDOG_S

    @property
    def watchdog_s(self) -> int:
        """The timeout that Patroni gives the watchdog."""
        return self.ttl - self.safety_margin


PROFILES = {
    "default": Settings(),
    "tight": Settings("tight", ttl=LEAST_TTL_S, loop_wait=LEAST_LOOP_WAIT_S, retry_timeout=LEAST_RETRY_TIMEOUT_S),
}
"""Patroni's own values, and the least that it accepts."""

LEAST = {
    "max_connections": 25,
    "max_locks_per_transaction": 32,
    "max_replication_slots": 4,
    "max_wal_senders": 3,
    "max_worker_processes": 2,
}
"""What Patroni accepts of these parameters; below it takes its own default, and says nothing."""

KEYS = tuple(field.name for field in fields(Settings) if field.name not in {"profile", "safety_margin"})


def settings_of(cluster: Cluster) -> Settings:
    """Return the cluster's effective Patroni settings: its profile with the topology's overrides.

    For a watchdog that is late, the lease and the margin grow by the same time: the watchdog's timeout stays, and
    with it the time that a primary has to ride out a slow DCS.
    """
    table = cluster.patroni
    keys: dict[str, Any] = dict(table.keys)
    settings = replace(PROFILES[table.profile], watchdog=table.watchdog, **keys)
    if settings.watchdog == "off":
        return settings
    late_s = math.ceil(round((cluster.reset_factor - 1) * settings.watchdog_s, 6))
    return replace(settings, ttl=settings.ttl + late_s, safety_margin=WATCHDOG_S + late_s)


def find_max_lag(cluster: Cluster, instance: Instance) -> int:
    """Return ``maximum_lag_on_failover``; by default unlimited if synchronous, where lag loses no commit."""
    is_unlimited = (
        instance.synchronous and not instance.found and "maximum_lag_on_failover" not in cluster.patroni.keys
    )
    return instance.max_lag_bytes or (ANY_LAG if is_unlimited else settings_of(cluster).maximum_lag_on_failover)


def rules(settings: Settings) -> tuple[RuleResult, ...]:
    """Return the results of checking ``ttl``, ``loop_wait`` and ``retry_timeout`` against each other.

    Patroni silently adjusts some values that break a rule, and only logs that. Any extension of ``ttl`` for a late
    watchdog is ignored, since a later measurement of the watchdog can remove it.
    """
    settings = replace(settings, ttl=settings.watchdog_s + WATCHDOG_S, safety_margin=WATCHDOG_S)
    loop_wait, retry, ttl = settings.loop_wait, settings.retry_timeout, settings.ttl
    margin, watched = margin_s(settings), settings.watchdog != "off"
    least = SLACK_S + (WATCHDOG_S if watched else 0)
    for_watchdog = f" + {WATCHDOG_S} s, the time between the watchdog's reset and the end of the lease"
    return (
        RuleResult(
            name="lease over two tries",
            holds=loop_wait + 2 * retry <= ttl,
            text=f"loop_wait {loop_wait} s + 2 x retry_timeout {retry} s <= ttl {ttl} s",
            source=f"{DYNAMIC}, the warning below ttl",
            key="ttl",
            hint=f"set at least {loop_wait + 2 * retry}: Patroni would shorten loop_wait by itself",
        ),
        RuleResult(
            name="etcd elects within a try",
            holds=retry * 1000 >= 2 * ELECTION_MS,
            text=f"2 x election timeout of etcd {ELECTION_MS} ms <= retry_timeout {retry} s",
            source='etcd, "Tuning": time parameters',
            key="retry_timeout",
            hint=f"set at least {2 * ELECTION_MS // 1000}",
        ),
        RuleResult(
            name="cut-off primary stops first",
            holds=margin >= least,
            text=f"ttl {ttl} s - loop_wait {loop_wait} s - retry_timeout {retry} s = {margin} s >= {SLACK_S} s"
            + (for_watchdog if watched else ""),
            source='Patroni, "Watchdog support": the time to end all client connections',
            key="ttl",
            hint=f"set at least {loop_wait + retry + least}",
        ),
    )


def margin_s(settings: Settings) -> int:
    """Return the seconds between a cut-off primary's own demotion and the end of its lease.

    Patroni renews the lease every ``loop_wait``, and retries for ``retry_timeout``. A hung Patroni does not demote at
    all.
    """
    return settings.ttl - settings.loop_wait - settings.retry_timeout


def predict(settings: Settings, reaction: Reaction) -> Prediction | None:
    """Predict the phases and duration of Patroni's ``reaction`` to a fault of the primary; ``None`` if unknown."""
    match reaction:
        case "failover" | "failover without device" | "self-fence":
            return Prediction(reaction, _failover(settings))
        case "move" | "failed stop":
            return Prediction(reaction, _handover(settings))
        case "crash":
            return Prediction(reaction, _crash(settings))
        case "unnoticed":
            return Prediction(reaction, ())
        case _:
            return None


def predict_lost_standby_s(settings: Settings) -> float:
    """Return how long commits wait for a lost synchronous standby: until its WAL sender ends, and the next loop."""
    return sender_timeout_s(settings) + settings.loop_wait / 2


def sender_timeout_s(settings: Settings) -> int:
    """Return ``wal_sender_timeout`` of a synchronous instance."""
    return min(max(settings.retry_timeout, 5), 60)


def _failover(settings: Settings) -> tuple[Phase, ...]:
    """Return the phases after a node's loss: lease expiry, leader race, promotion, and the VIP's move."""
    left = settings.ttl - settings.loop_wait / 2
    return (
        Phase(
            "detected",
            left + EXPIRES_S,
            f"ttl {settings.ttl} s, less half of loop_wait {settings.loop_wait} s, plus {EXPIRES_S:g} s until etcd "
            "revokes the lease (calibrated); if etcd's leader is also lost, the new leader restarts all leases",
        ),
        Phase(
            "quorum decided",
            RACE_S,
            "measured time for the standby to query the lost node, and to acquire the leader key",
        ),
        *PROMOTION,
    )


def _handover(settings: Settings) -> tuple[Phase, ...]:
    """Return the phases after patroni-guard has stopped the primary, so that Patroni releases the leader key."""
    return (
        Phase(
            "detected", settings.retry_timeout, f"patroni-guard waits for retry_timeout {settings.retry_timeout} s"
        ),
        Phase("quorum decided", RELEASED_S, "measured time for the shutdown, and to acquire the leader key"),
        *PROMOTION,
    )


def _crash(settings: Settings) -> tuple[Phase, ...]:
    """Return the phases after a crash of PostgreSQL, which Patroni restarts in place within primary_start_timeout."""
    return (
        Phase("detected", settings.loop_wait / 2, f"half a loop_wait of {settings.loop_wait} s"),
        Phase("recovered", RECOVERED_S, "measured time for PostgreSQL's start, crash recovery and promotion"),
        FIRST_WRITE,
    )
