"""Keeps the cluster's short replication timeouts away from consumers and subscriptions.

PostgreSQL takes ``wal_sender_timeout`` from a connection's options, or from the settings of roles if the connection
names a database, as a logical consumer does. Before version 19, ``wal_receiver_timeout`` is a setting of the server.
"""

import json
import os
import signal
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

from tuchanka.node.session import Session
from tuchanka.node.slots.leftovers import find_data
from tuchanka.node.slots.sync import repeat_maintenance, send_signal, update_file

DEFAULT_MS = 60000
"""PostgreSQL's default of both timeouts."""
PRIMARY_TIMEOUTS = f"wal_receiver_timeout = '{DEFAULT_MS}ms'\n"
"""The included file of a primary, on which that timeout applies only to subscriptions."""
EVERY_S, RETRY_S = 1.0, 5.0
ROLE_DEFAULT = """select from pg_db_role_setting, unnest(setconfig) entry
 where setrole = 0 and setdatabase = 0 and entry like 'wal_sender_timeout=%'"""
SET_ROLE_DEFAULT = f"""do $$ begin if not exists ({ROLE_DEFAULT}) then
 set local synchronous_commit = local; alter role all set wal_sender_timeout = '{DEFAULT_MS}ms'; end if; end $$;"""
"""Gives logical consumers the default timeout on a server with a short timeout, unless a value has been chosen."""
RESET_ROLE_DEFAULT = (
    "select 'alter role all reset wal_sender_timeout'"
    f" where exists ({ROLE_DEFAULT} and entry like '%={DEFAULT_MS}ms') \\gexec\n"
)
SERVER_TIMEOUT_MS = f"""(select case when source !~ 'global|database|user' then setting::bigint else coalesce((
   select extract(epoch from regexp_replace(setting, '(\\d)$', '\\1ms')::interval) * 1000 from pg_file_settings
    where name = 'wal_sender_timeout' order by seqno desc limit 1), {DEFAULT_MS})::bigint end
 from pg_settings where name = 'wal_sender_timeout')"""  # noqa: S608 - constants
"""SQL for the server's own ``wal_sender_timeout``, which a setting of roles hides from a session."""


@dataclass(frozen=True, slots=True)
class TimeoutSettings:
    """One copy, the cluster's ``wal_sender_timeout``, and the addresses of the other copies.

    Under Pacemaker, postgresql.conf includes ``overrides``.
    """

    port: int
    sender_timeout_ms: int
    peers: Sequence[str]
    overrides: str = ""


def read_timeout_settings(text: str) -> TimeoutSettings:
    """Parse the JSON file in which slot-guard is told a server's replication timeouts."""
    fields = json.loads(text)
    fields.pop("login", None)  # the previous release has written that key
    return TimeoutSettings(**fields)


def is_logical_consumer(title: str, peers: Sequence[str]) -> bool:
    """Say whether a process title is that of a WAL sender for a logical consumer outside the cluster."""
    return " walsender " in title and "START_REPLICATION" in title and not any(f" {peer}(" in title for peer in peers)


class TimeoutKeeper:
    """Watches one copy."""

    def __init__(self, sockets: str, settings: TimeoutSettings) -> None:
        self._sockets, self._settings = sockets, settings
        self._next_attempt_at, self._has_role_default = 0.0, False
        self._owes_reload = False

    def watch(self) -> NoReturn:
        """Keep the cluster's short replication timeouts away from logical consumers and subscriptions, forever."""
        repeat_maintenance(self.maintain, f"the timeouts on port {self._settings.port}", EVERY_S)

    def maintain(self) -> None:
        """Give a primary's consumers and subscriptions the default timeouts; end consumers that delay a shutdown."""
        data = find_data(self._sockets, self._settings.port)
        pid, state = _read_postmaster(data) if data else (0, "")
        is_primary = data is not None and state == "ready" and not any(data.glob("*.signal"))
        if self._settings.overrides:
            text = PRIMARY_TIMEOUTS if is_primary else ""
            is_new, is_up = update_file(self._settings.overrides, text), state in {"ready", "standby"}
            if data and pid and (is_new or (self._owes_reload and is_up)):
                send_signal(pid, data, signal.SIGHUP)
            # A starting server reads the old file before it can be found.
            self._owes_reload = (is_new or self._owes_reload) and not is_up
        elif is_primary:
            self._set_role_default()
        else:
            self._has_role_default = False  # the data may be replaced
            if data and state == "stopping":
                self._end_consumers(data, pid)

    def _set_role_default(self) -> None:
        """Give logical consumers PostgreSQL's default ``wal_sender_timeout`` by ALTER ROLE ALL; retry on later calls.

        The server's own short value has to stay, because Patroni's standbys ask for none.
        """
        if not self._has_role_default and time.monotonic() >= self._next_attempt_at:
            self._next_attempt_at = time.monotonic() + RETRY_S
            with closing(Session(self._sockets, self._settings.port, "slot-guard")) as session:
                self._has_role_default = session.ask(SET_ROLE_DEFAULT) is not None

    def _end_consumers(self, data: Path, postmaster: int) -> None:
        """Terminate the WAL senders of logical consumers once a shutdown has lasted for ``wal_sender_timeout``.

        ``postmaster`` is the stopping server's PID. Under Pacemaker the resource agent does this instead.
        """
        with suppress(FileNotFoundError, ProcessLookupError):  # the server has stopped
            if time.time() < (data / "postmaster.pid").stat().st_mtime + self._settings.sender_timeout_ms / 1000:
                return
            for child in Path(f"/proc/{postmaster}/task/{postmaster}/children").read_text(encoding="ascii").split():
                with suppress(FileNotFoundError, ProcessLookupError):  # this child has ended
                    title = os.fsdecode(Path(f"/proc/{child}/cmdline").read_bytes())
                    if is_logical_consumer(title, self._settings.peers):
                        send_signal(int(child), data, signal.SIGTERM)


def _read_postmaster(data: Path) -> tuple[int, str]:
    """Return the postmaster's process ID and status, or 0 and nothing if the file does not have them yet."""
    with suppress(FileNotFoundError, IndexError):
        lines = (data / "postmaster.pid").read_text(encoding="utf-8", errors="replace").splitlines()
        return int(lines[0]), lines[7].strip()
    return 0, ""
