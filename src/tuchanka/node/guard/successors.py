"""Whether a standby would take over from a primary that stops. Pure.

Source: Patroni 4.0, ``Ha.is_healthiest_node`` and ``_MemberStatus.failover_limitation``.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from tuchanka.node.guard.values import MOST_LAG, barring, is_on, is_synchronous, read_most_lag

RESERVE_PERCENT, RESERVE_BYTES = 5, 10 << 30
"""A successor's disks have the smaller of these free: the disks of all nodes often fill together."""


@dataclass(frozen=True, slots=True)
class Standby:
    """A standby that streams from this primary.

    ``status`` is its Patroni's answer to ``GET /patroni``; ``is_fit``: its guard finds that its node could be the
    primary's.
    """

    name: str
    lag_bytes: int
    status: Mapping[str, Any]
    is_fit: bool


def has_reserve(free_bytes: int, total_bytes: int) -> bool:
    """Say whether a disk has the room that a successor needs."""
    return free_bytes >= min(total_bytes * RESERVE_PERCENT // 100, RESERVE_BYTES)


def find_objection(config: Mapping[str, Any], sync: Mapping[str, Any], standbys: Sequence[Standby]) -> str:
    """Return why the primary has to stay, or an empty string. ``config`` and ``sync`` are Patroni's keys in etcd."""
    if is_on(config.get("pause")):
        return "Patroni is paused"
    reasons = {standby.name: _judge(standby, config, sync) for standby in standbys}
    promotable = [standby for standby in standbys if not reasons[standby.name]]
    if not any(standby.is_fit for standby in promotable):
        unfit = "lacks free space, cannot write or start processes, or has no patroni-guard"
        return ", ".join(f"{name} {reason or unfit}" for name, reason in reasons.items()) or "no standby is streaming"
    return "too few standbys are left for a quorum" if len(promotable) <= int(sync.get("quorum") or 0) else ""


def _judge(standby: Standby, config: Mapping[str, Any], sync: Mapping[str, Any]) -> str:
    """Return why Patroni would not promote the standby, or why its promotion could lose commits."""
    if standby.status.get("state") != "running":
        return "has no Patroni that reports a running server"
    if tag := barring(standby.status.get("tags") or {}):
        return f"has the tag {tag}"
    if standby.status.get("watchdog_failed"):
        return "has no watchdog"
    if is_synchronous(config) and standby.name not in str(sync.get("sync_standby") or "").split(","):
        return "is not synchronous"
    most = read_most_lag(config) if is_synchronous(config) else min(read_most_lag(config), MOST_LAG)
    return "lags" if standby.lag_bytes > most else ""
