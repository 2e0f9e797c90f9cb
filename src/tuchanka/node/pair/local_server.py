"""The keeper's questions to the PostgreSQL server on its node. Nothing here decides."""

import json
import socket
import struct
from dataclasses import dataclass

from tuchanka.node.pair.settings import Settings
from tuchanka.node.postgres.streaming import STREAMS
from tuchanka.node.session import ASK_S, Session

LOOK = """\
select pg_current_wal_flush_lsn() - '0/0',
  (select json_agg(json_build_array(coalesce(host(client_addr), 'this node'), coalesce(client_port, -1),
      case when state in ('streaming', 'stopping') then flush_lsn - '0/0' end, coalesce(replay_lsn - '0/0', 0)))
    from pg_stat_replication where lower(application_name) = lower('{peer}') and state not in ('startup', 'backup')),
  (select json_agg(json_build_array(pid, concat(backend_xid, ' ', query_start)))
    from pg_stat_get_activity(null) where wait_event = 'SyncRep'),
  current_setting('synchronous_standby_names'), current_setting('server_version_num')
where not pg_is_in_recovery()"""
"""PostgreSQL ignores case when it compares a standby's name with ``synchronous_standby_names``."""
SOURCE = "select sourcefile from pg_settings where name = 'synchronous_standby_names'"
FILE_ERROR = """\
select concat(error, ' in ' || sourcefile || ':' || sourceline) from pg_file_settings
where error is not null and error <> 'setting could not be applied'"""
PROBE = "select pg_backend_pid(), pg_logical_emit_message(true, 'tuchanka', '')"
"""A commit that waits for the standby like any other, and changes no table."""
RECEIVES = f"select 1 where {STREAMS}"
RECEIVED = "select pg_last_wal_receive_lsn() - '0/0' where pg_is_in_recovery()"
"""Replayed WAL does not count: a copy that was promoted by hand may have its own timeline of the same number."""
STANDBY = """\
select concat_ws(' ', greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0',
  pg_last_wal_replay_lsn() - '0/0',
  (select string_agg(slot_name, ' ') from pg_replication_slots slot
    where slot_type = 'logical' and not temporary and to_json(slot) ->> 'invalidation_reason' is null))
where pg_is_in_recovery() and not pg_is_wal_replay_paused() and pg_last_wal_receive_lsn() is not null"""
SSL_REQUEST = struct.pack("!II", 8, 80877103)

Waiter = tuple[int, str]
"""A commit that waits for the standby: its process ID, and a text that differs for the process's next commit."""


@dataclass(frozen=True, slots=True)
class Replica:
    """A replication connection that uses the peer's name. ``flushed`` is ``None`` unless the replica is streaming."""

    address: str
    port: int
    flushed: int | None
    replayed: int


@dataclass(frozen=True, slots=True)
class Look:
    """The WAL that the primary has flushed, its replicas and waiting commits, and its settings."""

    flushed: int
    replicas: tuple[Replica, ...]
    waiters: frozenset[Waiter]
    standby_names: str
    version: int


class LocalServer:
    """A session for questions, and a second session for probe commits. Every call ends within a few seconds."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._session = Session(settings.sockets, settings.port, "pair-keeper")
        self._probe = Session(settings.sockets, settings.port, "pair-keeper")

    def look(self, standby: str = "") -> Look | None:
        """Return the primary's state; ``None`` if the server does not answer, or is a standby.

        The replicas are those with the name ``standby``, by default the peer's.
        """
        row = self._session.ask(LOOK.format(peer=standby or self._settings.peer), prepare=not standby)
        if not row:
            return None
        replicas = tuple(Replica(*fields) for fields in json.loads(row[1] or "[]"))
        waiters = frozenset((pid, commit) for pid, commit in json.loads(row[2] or "[]"))
        return Look(int(row[0]), replicas, waiters, row[3], int(row[4]))

    def is_responsive(self) -> bool:
        """Say whether the postmaster reacts to a connection; this needs no login."""
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(ASK_S)
            try:
                connection.connect(f"{self._settings.sockets}/.s.PGSQL.{self._settings.port}")
                connection.sendall(SSL_REQUEST)
                return bool(connection.recv(1))
            except OSError:
                return False

    def find_names_source(self) -> str:
        """Return the file from which the server has ``synchronous_standby_names``; empty without an answer."""
        return self._ask_value(SOURCE)

    def find_file_error(self) -> str:
        """Return an error for which the server rejects every reload, with its place; empty if none is known."""
        return self._ask_value(FILE_ERROR)

    def commit_probe(self) -> int:
        """Commit once, and return the process ID of the probe's session; 0 if the commit has not returned."""
        row = self._probe.ask(PROBE)
        return int(row[0]) if row else 0

    def start_probe(self) -> bool:
        """Begin another commit without waiting for it, and say whether that was possible."""
        return self._probe.send(PROBE)

    def has_probe_returned(self) -> bool:
        """Say whether the commit that ``start_probe`` began has been acknowledged."""
        return self._probe.receive(0) is not None

    def close_probe(self) -> None:
        """End the probe's session; its commit may go on waiting."""
        self._probe.close()

    def is_streaming(self) -> bool:
        """Say whether the server is a standby that streams."""
        return bool(self._ask_value(RECEIVES))

    def read_received(self) -> int:
        """Return the LSN up to which the standby has streamed WAL; 0 for a primary, or without an answer."""
        return int(self._ask_value(RECEIVED) or 0)

    def describe_standby(self) -> str:
        """Return the end of the WAL, the replayed LSN and the usable logical slots; empty unless the server replays.

        A standby that has not asked for a stream since its start has not found the end of its own WAL yet.
        """
        return self._ask_value(STANDBY)

    def close(self) -> None:
        """End the session for questions; the next question connects again."""
        self._session.close()

    def _ask_value(self, query: str) -> str:
        row = self._session.ask(query)
        return row[0] if row else ""
