"""Chooses the copies that get the read port's new connections.

A copy is fresh if it has replayed all that the primary had at some moment within the permitted lag, and was streaming
from it then. A copy's own view would not do: when it is cut off, it has replayed all that it knows of.
"""

import json
import math
import sys
import time
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from tuchanka.node.proxy.haproxy import READERS, Worker, set_weights
from tuchanka.node.proxy.names import CHECK_ROLE, READ_PROXIES, READ_VALID_S, REPLICA_DRAIN, ProxyNames, Settings
from tuchanka.node.session import Session

EVERY_S, RETRY_S = 0.5, 2.0
GIVE_UP_S = 5.0
"""How long a login with its query may take."""
STATE = f"""\
set transaction isolation level read committed;
select pg_is_in_recovery(),
  case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_flush_lsn() end - '0/0',
  (select coalesce(json_object_agg(pid, application_name), '{{}}') from pg_stat_replication),
  host(inet_client_addr()) = any (string_to_array(current_setting('{READ_PROXIES}', true), ','))
    and not exists (select from pg_stat_activity where (usename, application_name) = ('postgres', '{REPLICA_DRAIN}'))
"""  # noqa: S608


@dataclass(frozen=True, slots=True)
class ServerState:
    """A server's answer to ``STATE``, which was asked at the monotonic time ``asked_at``.

    ``position`` is the WAL that is flushed or replayed. ``streams`` are the application names of the WAL senders that
    the previous answer had, too; a copy with another history connects only for a moment. ``admits_readers`` is for
    replicas, which may have been left out of an ``apply``, or be about to restart.
    """

    asked_at: float
    is_standby: bool
    position: int
    streams: frozenset[str] = frozenset()
    admits_readers: bool = True


def is_fresh(copy: ServerState, stream: str, of_primary: Iterable[ServerState]) -> bool:
    """Say whether a standby, whose application name is ``stream``, has caught up with any of the primary's states."""
    return copy.is_standby and any(stream in then.streams and copy.position >= then.position for then in of_primary)


class ServerProbe:
    """Asks one server for its state again and again, without waiting."""

    def __init__(self, names: ProxyNames, address: str, port: int) -> None:
        self._names, self._place = names, (address, port)
        self._session: Session | None = None
        self._state: ServerState | None = None
        self._senders: Mapping[str, str] = {}
        self._began, self._due = math.inf, 0.0
        self._is_sent = False

    def poll(self) -> ServerState | None:
        """Go on with the login or the query, and return the last answer; ``None`` if that is old, or has failed."""
        now = time.monotonic()
        if now >= self._due:
            self._began = min(self._began, now)
            session = self._session = self._session or self._open_session()
            self._is_sent = self._is_sent or session.send(STATE, seconds=0)
            if self._is_sent and (row := session.receive(0)):
                self._take_answer(row)
                self._began, self._due, self._is_sent = math.inf, self._began + EVERY_S, False
            elif not session.is_open or now > self._began + GIVE_UP_S:
                session.close()
                self._session, self._state, self._senders = None, None, {}
                self._began, self._due, self._is_sent = math.inf, now + RETRY_S, False
        return self._state if self._state and now < self._state.asked_at + READ_VALID_S else None

    def _open_session(self) -> Session:
        """Return a session of the proxy's role with its current password; libpq may not read root's files."""
        password = Path(self._names.find_config("pgpass")).read_text(encoding="utf-8").strip().rpartition(":")[2]
        login = f"user={CHECK_ROLE} dbname=postgres password={password} gssencmode=disable sslcert=/dev/null/none"
        return Session(*self._place, "proxy-reads", login)

    def _take_answer(self, row: list[str]) -> None:
        senders = json.loads(row[2])
        streams = frozenset(name for _, name in senders.items() & self._senders.items())
        self._state = ServerState(self._began, row[0] == "t", int(row[1] or 0), streams, row[3] == "t")
        self._senders = senders


class ReadBalancer:
    """Gives HAProxy's weights to the fresh standbys and replicas, or else to the primary."""

    def __init__(self, names: ProxyNames, settings: Settings) -> None:
        self._names, self._settings = names, settings
        addresses = settings.nodes | settings.replicas
        self._probes = {name: ServerProbe(names, at, settings.server_port) for name, at in addresses.items()}
        self._of_primary = set[ServerState]()
        self._chosen: Collection[str] | None = None

    def steer(self, worker: Worker, primary: str | None) -> bool:
        """Choose the servers for new connections, and say whether there is any; ``primary`` may be unknown."""
        settings = self._settings
        states = {name: state for name, probe in self._probes.items() if (state := probe.poll())}
        if primary in states and not states[primary].is_standby:
            self._of_primary.add(states[primary])
        oldest = time.monotonic() - settings.read_lag_s
        self._of_primary = {state for state in self._of_primary if state.asked_at >= oldest}
        fresh = [
            name
            for name, state in states.items()
            if (name in settings.nodes or state.admits_readers)
            and is_fresh(state, settings.streams[name], self._of_primary)
        ]
        chosen = fresh or ([primary] if primary else [])
        set_weights(self._names, worker, READERS, chosen)
        if chosen != self._chosen:
            sys.stderr.write(f"new reads go to {', '.join(chosen) or 'no server'}\n")
        self._chosen = chosen
        return bool(chosen)
