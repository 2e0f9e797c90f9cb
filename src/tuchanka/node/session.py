"""For programs on the nodes: a libpq connection to the local PostgreSQL or PgBouncer, with deadlines."""

import ctypes
import os
import pwd
import select
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache

from tuchanka.base.connections import ON_STANDBY, format_conninfo

ASK_S = 1.0
CONNECT_S = 30.0
"""A busy server may need several calls to accept a connection; the attempt is kept for so long."""
FAILED, READING, WRITING, CONNECTED = 0, 1, 2, 3
"""libpq's PostgresPollingStatusType."""
SUCCEEDED = (1, 2)
"""PGRES_COMMAND_OK and PGRES_TUPLES_OK."""
USUAL_ERRORS, ONLY_SQLSTATE = 1, 3
"""libpq's PGVerbosity."""
CANNOT_CONNECT_NOW = b"57P03"
SUPERUSER = "user=postgres dbname=postgres " + format_conninfo(
    synchronous_commit="on",
    default_transaction_read_only="off",
    statement_timeout="0",
    log_statement="none",
    log_min_duration_statement="-1",
    log_duration="off",
    **ON_STANDBY,
)
CONSOLE = "user=pgbouncer dbname=pgbouncer"
"""PgBouncer's console runs no SQL, and refuses options."""
_find_user = cache(pwd.getpwnam)


@contextmanager
def as_postgres() -> Iterator[None]:
    """Act as the server's user: for peer authentication, and so that root follows no link of that user."""
    if os.geteuid() != 0:
        yield
        return
    user = _find_user("postgres")
    os.setegid(user.pw_gid)
    os.seteuid(user.pw_uid)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)


@cache
def _load_libpq() -> ctypes.CDLL:
    libpq = ctypes.CDLL("libpq.so.5")
    libpq.PQconnectStart.restype = libpq.PQgetResult.restype = ctypes.c_void_p
    libpq.PQgetvalue.restype = libpq.PQfname.restype = libpq.PQerrorMessage.restype = ctypes.c_char_p
    return libpq


def accepts_logins(address: str, port: int, role: str) -> bool:
    """Say what pg_isready would, within two seconds. The login ends at the request for a password."""
    target = f"host={address} port={port} user={role} dbname=postgres passfile=/nonexistent gssencmode=disable"
    return not _load_libpq().PQping(f"{target} connect_timeout=2".encode())


class Session:
    """Connects when it is first used, and again after a failure; ``name`` is its application name."""

    def __init__(self, sockets: str, port: int, name: str, login: str = SUPERUSER) -> None:
        self._libpq = _load_libpq()
        options = "" if login in {SUPERUSER, CONSOLE} else format_conninfo()
        self._target = f"host={sockets} port={port} application_name={name} {login} {options}"
        self._connection: ctypes.c_void_p | None = None
        self._state, self._began = FAILED, 0.0
        self._prepared = ""
        self.is_rejected = False
        """Whether the last login has failed because the server was starting, stopping, or recovering from a crash."""

    def ask(self, query: str, *, prepare: bool = False, seconds: float = ASK_S) -> list[str] | None:
        """Return the first row of the result, an empty list for no row, or ``None`` if the server gave no answer.

        ``prepare`` is for the one query that a program repeats: planning that query costs more than running it.
        """
        if prepare:
            if (
                self._prepared != query
                and self.ask(f"deallocate all; prepare repeated as {query}", seconds=seconds) is None
            ):
                return None
            self._prepared, query = query, "execute repeated"
        return self.receive(seconds, abandon=True) if self.send(query) else None

    def ask_table(self, query: str) -> list[dict[str, str]]:
        """Return column → value for each row of the result; no row if the server gave no answer."""
        table: list[dict[str, str]] = []
        if self.send(query):
            self.receive(ASK_S, abandon=True, table=table)
        return table

    @property
    def is_open(self) -> bool:
        """Whether there is a connection, or an attempt that has not failed yet."""
        return self._connection is not None

    def send(self, query: str, *, seconds: float = ASK_S) -> bool:
        """Start a query, and say whether that was possible; a login that needs more ``seconds`` goes on next time."""
        if not self._connect(time.monotonic() + seconds):
            return False
        if not self._libpq.PQsendQuery(self._connection, query.encode()):
            self.close()
        return self._connection is not None

    def receive(
        self, seconds: float, *, abandon: bool = False, table: list[dict[str, str]] | None = None
    ) -> list[str] | None:
        """Return the result as ``ask`` does; with ``abandon``, a query that is late loses its connection."""
        libpq, end, row = self._libpq, time.monotonic() + seconds, None
        while self._connection is not None:
            if not libpq.PQconsumeInput(self._connection):
                break
            if libpq.PQisBusy(self._connection):
                if self._wait(READING, end):
                    continue
                if abandon:
                    break
                return None
            result = ctypes.c_void_p(libpq.PQgetResult(self._connection))
            if result.value is None:
                return row
            row = None
            if libpq.PQresultStatus(result) in SUCCEEDED:
                fields = libpq.PQnfields(result) if libpq.PQntuples(result) else 0
                row = [libpq.PQgetvalue(result, 0, field).decode(errors="replace") for field in range(fields)]
                if table is not None:
                    table += (self._read_row(result, number) for number in range(libpq.PQntuples(result)))
            libpq.PQclear(result)
        self.close()
        return None

    def close(self) -> None:
        """Close the connection. A query that runs is not cancelled."""
        if self._connection is not None:
            self._libpq.PQfinish(self._connection)
        self._connection, self._state, self._prepared = None, FAILED, ""

    def _read_row(self, result: ctypes.c_void_p, number: int) -> dict[str, str]:
        libpq = self._libpq
        return {
            libpq.PQfname(result, field).decode(): libpq.PQgetvalue(result, number, field).decode(errors="replace")
            for field in range(libpq.PQnfields(result))
        }

    def _connect(self, end: float) -> bool:
        if self._connection is None:
            with as_postgres():
                self._connection = ctypes.c_void_p(self._libpq.PQconnectStart(self._target.encode()))
            self._libpq.PQsetErrorVerbosity(self._connection, ONLY_SQLSTATE)  # a failed login has no result with it
            self._state = WRITING if self._libpq.PQsocket(self._connection) >= 0 else FAILED
            self._began = time.monotonic()
        while self._state in {READING, WRITING} and self._wait(self._state, end):
            with as_postgres():  # libpq opens the files that a server's primary_conninfo names
                self._state = self._libpq.PQconnectPoll(self._connection)
        self.is_rejected = self._state == FAILED and CANNOT_CONNECT_NOW in self._libpq.PQerrorMessage(
            self._connection
        )
        if self._state == CONNECTED:
            self._libpq.PQsetErrorVerbosity(self._connection, USUAL_ERRORS)
        elif self._state == FAILED or time.monotonic() > self._began + CONNECT_S:
            self.close()
        return self._state == CONNECTED

    def _wait(self, state: int, end: float) -> bool:
        descriptors = [self._libpq.PQsocket(self._connection)]
        reading, writing = (descriptors, []) if state == READING else ([], descriptors)
        return any(select.select(reading, writing, [], max(0.0, end - time.monotonic())))
