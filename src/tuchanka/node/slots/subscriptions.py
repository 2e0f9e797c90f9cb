"""Makes the subscriptions of a synchronous instance wait for a standby.

A subscription has its own ``synchronous_commit``, which is ``off`` by default. It then confirms rows to its publisher
before a standby has them, so a failover loses those rows without an error. No setting of the server overrides that.
"""

import sys
from contextlib import closing
from typing import NoReturn

from tuchanka.base.connections import format_dbname
from tuchanka.node.postgres.written import IS_ASYNCHRONOUS, OWN_SUBSCRIPTION
from tuchanka.node.session import Session
from tuchanka.node.slots.sync import repeat_maintenance

EVERY_S, ALTER_S = 1.0, 10.0
ASYNCHRONOUS = f"""select quote_ident(subname) as name, datname as database
  from pg_subscription join pg_database on pg_database.oid = subdbid
 where {IS_ASYNCHRONOUS} and subname !~ '{OWN_SUBSCRIPTION}' and not pg_is_in_recovery()"""  # noqa: S608 - constants
ALTER = """begin read write; set local lock_timeout = '2s'; set local synchronous_commit = local;
alter subscription {} set (synchronous_commit = on); commit"""


class SubscriptionGuard:
    """Watches the copy on one port, and acts while that copy is the primary."""

    def __init__(self, sockets: str, port: int) -> None:
        self._sockets, self._port = sockets, port
        self._session = Session(sockets, port, "slot-guard")
        self._failed: set[tuple[str, str]] = set()

    def watch(self) -> NoReturn:
        """Correct the subscriptions each second, until the unit is stopped."""
        repeat_maintenance(self.correct_subscriptions, f"the subscriptions on port {self._port}", EVERY_S)

    def correct_subscriptions(self) -> None:
        """Set ``synchronous_commit = on`` for each subscription with a lower level; log a failure only once."""
        failed = set()
        for row in self._session.ask_table(ASYNCHRONOUS):
            name, database = row["name"], row["database"]
            subject = f"synchronous_commit = on for the subscription {name!r} in {database!r} on port {self._port}"
            if self._alter(name, database):
                sys.stderr.write(f"set {subject}, so that a failover keeps its rows\n")
                continue
            failed.add((name, database))
            if (name, database) not in self._failed:
                sys.stderr.write(f"cannot set {subject}: see the server's log\n")
        self._failed = failed

    def _alter(self, quoted_name: str, database: str) -> bool:
        """Give a subscription ``synchronous_commit = on``, and say whether the server has confirmed that."""
        login = f"user=postgres {format_dbname(database)}"
        with closing(Session(self._sockets, self._port, "slot-guard", login)) as session:
            return session.ask(ALTER.format(quoted_name), seconds=ALTER_S) is not None
