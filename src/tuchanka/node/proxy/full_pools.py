"""Tells the primary of a pool that keeps its clients waiting, and of a PgBouncer that has almost too many clients.

The report is the last query of an idle session on the unpooled port. So the primary's probes find it beside the other
stalls, on whatever machine the proxy runs, and it ends by itself if that machine is lost.
"""

import json
import math
import subprocess
import time
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from tuchanka.node.proxy.names import FULL_POOL, ProxyNames, Settings, format_check_login

FULL_S, RELIEVED_S = 10.0, 5.0
"""A pool is reported after it was full for ``FULL_S``. Clients that give up cause gaps, which must not count."""
REPORT_EVERY_S, REPORT_LASTS_S = 10.0, 15
CLIENTS_SHARE = 0.9


class FullPool(NamedTuple):
    """A pool's ``busy`` server connections and its clients; ``client_limit`` is 0 unless ``all_clients`` near it."""

    role: str
    database: str
    busy: int
    waiting: int
    clients: int
    all_clients: int = 0
    client_limit: int = 0


def find_full_pool(rows: Sequence[Mapping[str, str]], client_limit: int) -> FullPool | None:
    """Return the worst pool in the rows of SHOW POOLS, if any is a problem. Pure."""
    pools = [_read_pool(row) for row in rows]
    clients = sum(pool.clients for pool in pools)
    if client_limit and clients >= CLIENTS_SHARE * client_limit:
        return max(pools, key=lambda pool: pool.clients)._replace(all_clients=clients, client_limit=client_limit)
    # ``maxwait`` counts whole seconds. Clients that wait without a busy connection wait for a primary.
    full = (pool for pool, row in zip(pools, rows, strict=True) if pool.busy and int(row["maxwait"]))
    return max(full, key=lambda pool: pool.waiting, default=None)


def _read_pool(row: Mapping[str, str]) -> FullPool:
    waiting = int(row["cl_waiting"])
    return FullPool(row["user"], row["database"], int(row["sv_active"]), waiting, int(row["cl_active"]) + waiting)


def format_report(pool: FullPool) -> str:
    """Return the pool in hexadecimal digits, which need no quoting, and are valid in every encoding. Pure."""
    return json.dumps(pool, ensure_ascii=False).encode(errors="replace").hex()


def parse_report(digits: str) -> FullPool | None:
    """Undo ``format_report``; ``None`` for another version's report. Pure."""
    try:
        return FullPool(*json.loads(bytes.fromhex(digits)))
    except (ValueError, TypeError):
        return None


class FullPoolReporter:
    """Keeps overlapping sessions open while a pool is full. It never waits for them."""

    def __init__(self, names: ProxyNames, settings: Settings) -> None:
        self._login = format_check_login(names, settings.address, settings.unpooled_port)
        self._client_limit = settings.client_limit
        self._full_since = self._full_at = self._reported_at = -math.inf
        self._last: FullPool | None = None
        self._sessions: list[subprocess.Popen[bytes]] = []

    def look(self, rows: Sequence[Mapping[str, str]]) -> None:
        """Note the rows of SHOW POOLS, and start a session when a report is due."""
        now = time.monotonic()
        self._sessions = [session for session in self._sessions if session.poll() is None]
        if pool := find_full_pool(rows, self._client_limit):
            if now > self._full_at + RELIEVED_S:
                self._full_since = now
            self._last, self._full_at = pool, now
        is_full = self._full_at >= max(self._full_since + FULL_S, now - RELIEVED_S)
        if self._last and is_full and now >= self._reported_at + REPORT_EVERY_S:
            self._reported_at = now
            psql = ["psql", "-XAtqw", f"{self._login} application_name={FULL_POOL}"]
            psql += ["-c", f"select '{format_report(self._last)}'", "-c", rf"\! sleep {REPORT_LASTS_S}"]
            command = ["timeout", str(2 * REPORT_LASTS_S), *psql]
            self._sessions.append(subprocess.Popen(command, stdout=subprocess.DEVNULL))
