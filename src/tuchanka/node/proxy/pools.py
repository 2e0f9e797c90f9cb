"""Keeps all of PgBouncer's pools together within a budget; PgBouncer limits only each pool, database or role."""

import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tuchanka.node.proxy.names import Settings
from tuchanka.node.session import Session

EVERY_S, RETRY_S = 0.25, 5.0
LOGIN_EVERY_S, LOGIN_ENDS_S = 0.005, 2.0
"""A login that takes longer waits for a primary that this proxy lacks, which must not prevent a switchover."""
SPARE_SHARE = 0.1
"""HAProxy and the bypass enforce the budget. This share stays free for new pools and for cancel requests."""
SCARCE_IDLE_TIMEOUT, HOLDING_IDLE_TIMEOUT = "1", "0.01"
RECYCLING_LIFETIME = "10"
"""PgBouncer spreads the replacement of a pool's connections over this time, and interrupts no transaction."""


@dataclass(frozen=True, slots=True)
class Pool:
    """A pool's server connections, and its clients that wait for one."""

    busy: int
    idle: int
    waiting: int
    database: str = ""

    def count_connections(self, size: int) -> int:
        """Return how many server connections the pool takes at this size."""
        return max(self.busy, min(size, self.busy + self.idle + self.waiting))


def count_usable(budget: int) -> int:
    """Return how many server connections of a budget the pools may fill."""
    return int(budget * (1 - SPARE_SHARE))


def decide_pool_size(
    pools: Sequence[Pool], budget: int, most: int, own_sizes: Mapping[str, int] | None = None
) -> int:
    """Return the largest size at which all pools fit, or 0. PgBouncer closes only idle connections above the size.

    The databases in ``own_sizes`` keep their size, and the others share what those leave.
    """
    usable, own_sizes = count_usable(budget), own_sizes or {}
    for database, own in own_sizes.items():
        usable -= min(own, sum(pool.count_connections(own) for pool in pools if pool.database == database))
    shared = [pool for pool in pools if pool.database not in own_sizes]
    sizes = range(min(most, usable), 0, -1)
    return next((size for size in sizes if sum(pool.count_connections(size) for pool in shared) <= usable), 0)


def send_pause(pausing: Session, console: Session, settings: Settings) -> bool:
    """Send PAUSE on the console ``pausing`` while no server login is in progress, and say whether it was sent.

    PAUSE would abort such a login. PgBouncer takes that for a failure of the server, and after RESUME it disconnects
    each client of that pool that sends a query, until a login has succeeded. So the pools stop growing first.
    """
    try:
        pausing.ask("SET max_user_connections = 1")
        end = time.monotonic() + LOGIN_ENDS_S
        while any(int(pool["sv_login"]) for pool in pausing.ask_table("SHOW POOLS")) and time.monotonic() < end:
            time.sleep(LOGIN_EVERY_S)
        return pausing.send("PAUSE")
    finally:
        let_pools_grow(console, settings)


def let_pools_grow(console: Session, settings: Settings) -> None:
    """Undo the limit that ``send_pause`` sets for a moment."""
    console.ask(f"SET max_user_connections = {settings.user_limit}")


class PoolLimiter:
    """Sets ``default_pool_size`` on PgBouncer's console, and closes idle pools if there are too many.

    ``wanted`` is the last count of the server connections, including those that have not logged in, and ``rows``
    are the last answer to SHOW POOLS.
    """

    def __init__(self, console: Session, settings: Settings) -> None:
        self._console, self._settings = console, settings
        self._due, self._was_holding, self.wanted = 0.0, False, 0
        self.rows: Sequence[Mapping[str, str]] = ()

    def look(self, *, is_holding: bool = False, is_recycling: bool = False) -> None:
        """Adjust the size, if that is due.

        While clients wait for a primary (``is_holding``), idle server connections are closed: they may lead to a dead
        machine, and a transaction that got one would fail. With ``is_recycling``, all connections are replaced soon.
        """
        if time.monotonic() < self._due and is_holding == self._was_holding:
            return
        self._was_holding = is_holding
        rows = self.rows = self._console.ask_table("SHOW POOLS")
        self._due = time.monotonic() + (EVERY_S if rows else RETRY_S)  # a hung PgBouncer must not delay the route
        if not rows:
            return
        pools = [
            Pool(
                int(row["sv_active"]),
                int(row["sv_idle"]) + int(row["sv_used"]),
                int(row["cl_waiting"]),
                row["database"],
            )
            for row in rows
        ]
        self.wanted = sum(int(count) for row in rows for column, count in row.items() if column.startswith("sv_"))
        size = decide_pool_size(pools, self._settings.budget, self._settings.pool_size, self._settings.pool_sizes)
        idle_timeout = self._settings.idle_timeout if size else SCARCE_IDLE_TIMEOUT
        if is_holding:
            idle_timeout = HOLDING_IDLE_TIMEOUT
        lifetime = self._settings.lifetime
        if is_recycling:
            lifetime = min(lifetime, RECYCLING_LIFETIME, key=float)
        for command in (
            f"SET default_pool_size = {max(size, 1)}",
            f"SET server_idle_timeout = '{idle_timeout}'",
            f"SET server_lifetime = '{lifetime}'",
        ):
            if self._console.ask(command) is None:  # repeated each time, because a reload undoes it
                sys.stderr.write(f"PgBouncer did not accept {command}\n")
