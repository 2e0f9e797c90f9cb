"""The settings that help against well-known errors of applications after a failover. Pure."""

import re
from collections.abc import Iterable

from tuchanka.measure.events.drill import ConnectionsObserved

SET_TIMEOUTS = (
    "Only a timeout ends the wait for a server that no longer answers. With libpq, set connect_timeout=3 "
    "keepalives_idle=5 keepalives_interval=2 keepalives_count=3 tcp_user_timeout=10000. Other drivers need "
    "socketTimeout (pgjdbc), command_timeout (asyncpg), query_timeout (node-postgres) or a deadline (pgx). "
    "After a timeout, the commit's outcome is unknown: retry with a statement that always writes."
)
SKIP_DEAD_HOST = (
    "No open connection still waits for the dead primary, but each timeout adds to the outage. With several hosts, "
    "give each host a short connection timeout of its own, so that the driver tries the next host."
)
RETRY_SOONER = (
    "No connection hung, so TCP timeouts won't help. If the application or its pool pauses after an error, "
    "shorten that delay."
)
RETRY_IDEMPOTENTLY = (
    "A commit whose answer was lost may have succeeded. Make the retry idempotent: generate the key in the "
    "application, and use INSERT ... ON CONFLICT (id) DO UPDATE SET id = excluded.id. Neither a duplicate key error "
    "nor DO NOTHING proves that a synchronous standby has the row."
)
RESTORE_SESSION = (
    "LISTEN and advisory locks end with their connection. Test that connection regularly, with a timeout, and "
    "repeat them after each reconnect."
)
RELEASE_CONNECTIONS = (
    "The application survived the first broken connections, but not all. Its pool may lose a slot each time: "
    "release the connection even if BEGIN, COMMIT or ROLLBACK fails."
)
KEEP_RUNNING = (
    "The client exited with status 0, but had not recovered from the broken connection. Retry instead of leaving "
    "the loop. Node.js also exits with status 0 when it waits for a pool that has lost all of its slots."
)
READ_FROM_PRIMARY = "A standby can lack the latest commits. Read your own writes from the primary."
ADVICE = {
    r"read.?only ?(sql ?)?transaction|\b25006\b|recovery is in progress": (
        "The connections still lead to the old primary, which is read-only now. Discard a connection after SQLSTATE "
        "25006; a ping such as SELECT 1 does not detect this."
    ),
    r"no attempt has ended|the probe did not end": SET_TIMEOUTS,
    r"connection (is |has been |already )closed|conn closed|not queryable|closed connection|no connection to the": (
        "The application reuses a closed connection. Reconnect after a connection error, or take a connection from "
        "a pool for each transaction; SQLAlchemy's pool_pre_ping=True then skips closed connections."
    ),
    r"QueuePool limit|couldn't get a connection after|Connection is not available, request timed out|PoolTimeout": (
        SET_TIMEOUTS
    ),
    r"current transaction is aborted|invalid transaction is rolled back|PendingRollbackError": (
        "The application continues a failed transaction. Roll back after an error, and retry the whole transaction."
    ),
    r"duplicate key value|UniqueViolation|\b23505\b": RETRY_IDEMPOTENTLY,
    r"canceling (the )?wait for synchronous replication": (
        "The commit stopped waiting for the standby, so a failover can lose it. Retry with a statement that always "
        "writes, such as INSERT ... ON CONFLICT (id) DO UPDATE SET id = excluded.id, until it succeeds without "
        "this warning."
    ),
    r"prepared statement \S+ does not exist": (
        "Prepared statements don't survive a failover. Prepare them again on each new connection; behind PgBouncer, "
        "set max_prepared_statements."
    ),
    r"server_login_retry|server login has been failing": (
        "PgBouncer waits 15 seconds after a failed login. Set server_login_retry = 1."
    ),
    r"the client ended with status [1-9].*(connection|server|ECONNRESET|57P01)": (
        "The application exits when it loses a connection. Catch the error, and reconnect; with node-postgres, add "
        "a listener for 'error' to the pool and to each client."
    ),
}
"""A pattern of an error → what to change in the application."""


def find_advice(errors: Iterable[str], seen: ConnectionsObserved | None = None) -> tuple[str, ...]:
    """Return the advice for each of the errors that is well known, once, in the order of the errors.

    Where the connections were ``seen``, timeouts are advised only if a connection still waits.
    """
    found = (advice for error in errors for known, advice in ADVICE.items() if re.search(known, error, re.IGNORECASE))
    if seen and not seen.waiting:
        instead = SKIP_DEAD_HOST if seen.was_silent else RETRY_SOONER
        instead = RELEASE_CONNECTIONS if seen.fatal_strike else instead
        found = (instead if advice == SET_TIMEOUTS else advice for advice in found)
    return tuple(dict.fromkeys(found))
