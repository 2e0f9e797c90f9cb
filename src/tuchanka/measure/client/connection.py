"""Connections by libpq itself: what psql understands works here, too; the deadlines are ours.

libpq's own timeouts end in a cancel, or don't hold while it looks a name up. So names are looked up on threads that
may be left behind, and everything else is asked for without waiting: where an answer is late, nothing is sent after
it. A cancel could turn a commit that waits for its synchronous standby into one that is acknowledged without it,
so only the client that tests this hazard calls ``Connection.cancel``.
"""

import asyncio
import re
import select
import socket
import threading
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address
from itertools import count
from types import TracebackType
from typing import Literal

from psycopg import OperationalError, pq
from psycopg.conninfo import make_conninfo

from tuchanka.base.connections import FOR_TRANSACTION
from tuchanka.measure.client.beat import of_commit, outcome_of, rolled_back
from tuchanka.measure.client.target import Attempt, Target, host_and_port
from tuchanka.measure.events.kinds import Outcome

APPLICATION_NAME = "tuchanka-measure"
WORDS = 200
GOOD = (pq.ExecStatus.TUPLES_OK, pq.ExecStatus.COMMAND_OK)
_PREFIX = re.compile(r'^connection to server (?:at|on socket) "[^"]*"(?: \([^)]*\))?(?:, port \d+)? failed: ')
# A server's own words begin with their severity, in whatever language.
_SERVER_SAID = re.compile(r"^[^\s:]+:  ")

SLICE_S = 0.1
# A login may take so long in all, unless connect_timeout says otherwise.
LOGIN_S = 10.0
NO_HOST = "/dev/null/next-host"
"""A socket directory that cannot exist. It follows each host, so libpq's error shows whether libpq went on."""


class Deadline:
    """So much time to be answered in. It may be entered again and again; what is left then goes on.

    It counts only time in which we could have heard an answer: a busy or frozen computer of ours may not be taken for
    a silent server. So it passes in slices, and one that took us longer counts as one.
    """

    def __init__(self, seconds: float) -> None:
        self.left = seconds
        self._timeout = asyncio.timeout(None)
        self._slice: asyncio.TimerHandle | None = None
        self._began = 0.0

    async def __aenter__(self) -> None:
        """Start counting down the time that is left; the block raises ``TimeoutError`` when it is used up."""
        self._timeout = asyncio.timeout(None)
        await self._timeout.__aenter__()
        self._next()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop the countdown, and deduct the current time slice; raise ``TimeoutError`` if the time ran out."""
        if self._slice:
            self._slice.cancel()
            self.left -= min(asyncio.get_running_loop().time() - self._began, SLICE_S)
        await self._timeout.__aexit__(kind, error, trace)

    def _next(self) -> None:
        """Start the timer for the next slice of the countdown, or expire the timeout if no time is left."""
        loop = asyncio.get_running_loop()
        self._began = loop.time()
        if self.left <= 0:
            self._slice = None
            self._timeout.reschedule(self._began)
        else:
            self._slice = loop.call_later(min(SLICE_S, self.left), self._over)

    def _over(self) -> None:
        """Deduct one finished time slice, however long this process was stalled, and start the next."""
        self.left -= SLICE_S
        self._next()


Rows = Sequence[Sequence[str | None]]


class Unreachable(Exception):
    """No connection could be made; ``closed``: because the peer refused it, ``by_server``: a server."""

    def __init__(self, where: str, what: str, *, closed: bool = False, by_server: bool = False) -> None:
        super().__init__(f"{where}: {what}"[:WORDS])
        self.where, self.what, self.closed, self.by_server = where, what, closed, by_server


@dataclass(frozen=True, slots=True)
class _Failure:
    """A failed connection to one address, and what libpq tries after it."""

    error: Unreachable
    then: Literal["next address", "next host", "nothing"]


@dataclass(frozen=True, slots=True)
class Answer:
    """What came of one statement.

    ``rows`` is None where no answer came or the server said no (``said_no``: and rolled back). ``sent`` is when the
    statement was handed to the socket (seconds of CLOCK_MONOTONIC), None where it never was. ``warning`` is what the
    server said against a commit that it acknowledged. ``state`` is the SQLSTATE of an error. ``late``: the answer may
    still come. ``closed``: there was no connection, because a kernel or a server answered that it gives none.
    """

    rows: Rows | None
    sent: float | None = None
    said_no: bool = False
    error: str = ""
    warning: str = ""
    state: str = ""
    late: bool = False
    closed: bool = False

    @property
    def outcome(self) -> Outcome:
        """Whether a commit with this answer was acknowledged, warned about, refused, or is indeterminate."""
        return outcome_of(answered=self.rows is not None, warning=self.warning, sent=self.sent, said_no=self.said_no)


_LOOKUPS: dict[tuple[asyncio.AbstractEventLoop, str, str], asyncio.Future[list[str]]] = {}


async def addresses_of(attempt: Attempt) -> list[str]:
    """Return a host's IP addresses, never cached, or a failover by DNS would not be seen; [""] for a socket."""
    if attempt.address or not attempt.host or attempt.host.startswith(("/", "@")):
        return [attempt.address]
    with suppress(ValueError):  # it is a name
        return [str(ip_address(attempt.host))]
    key = asyncio.get_running_loop(), attempt.host, attempt.port
    if key not in _LOOKUPS:  # those who ask while an answer is awaited, share it
        _LOOKUPS[key] = _look_up(attempt.host)
        _LOOKUPS[key].add_done_callback(lambda _: _LOOKUPS.pop(key))
    return await asyncio.shield(_LOOKUPS[key])


def _look_up(host: str) -> asyncio.Future[list[str]]:
    """Resolve a name to its distinct IP addresses on a daemon thread, which doesn't delay the program's exit."""
    loop = asyncio.get_running_loop()
    future: asyncio.Future[list[str]] = loop.create_future()

    def settle(result: list[str] | Exception) -> None:
        if future.cancelled():
            return
        if isinstance(result, Exception):
            future.set_exception(result)
            future.exception()  # the caller may have stopped waiting
        else:
            future.set_result(result)

    def run() -> None:
        result: list[str] | Exception
        try:
            entries = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            result = list(dict.fromkeys(str(entry[4][0]) for entry in entries))
        except (OSError, UnicodeError) as error:
            result = error
        with suppress(RuntimeError):  # the loop has ended, so the result isn't needed
            loop.call_soon_threadsafe(settle, result)

    threading.Thread(target=run, name="look-up", daemon=True).start()
    return future


class Connection:
    """One connection, a statement at a time; ``server`` is who committed something through it the last time.

    ``used`` is when its last answer came.
    """

    _numbers = count(1)

    def __init__(self, pg: pq.abc.PGconn, place: str) -> None:
        self.pg, self.place = pg, place
        self.number = next(self._numbers)
        self.server = ""
        self.used = 0.0
        self._warnings: list[str] = []
        self._last_words = ""
        pg.nonblocking = 1
        pg.notice_handler = self._heed

    def _heed(self, notice: pq.abc.PGresult) -> None:
        severity = notice.error_field(pq.DiagnosticField.SEVERITY_NONLOCALIZED)
        if severity == b"FATAL":  # unasked, it comes as a notice
            self._last_words = _text(notice.error_field(pq.DiagnosticField.MESSAGE_PRIMARY)) or ""
        function = _text(notice.error_field(pq.DiagnosticField.SOURCE_FUNCTION))
        if severity == b"WARNING" and of_commit(function):
            keys = pq.DiagnosticField.MESSAGE_PRIMARY, pq.DiagnosticField.MESSAGE_DETAIL
            parts = map(notice.error_field, keys)
            self._warnings.append(" ".join(part.decode(errors="replace") for part in parts if part))

    async def ask(self, statement: str, deadline: Deadline) -> Answer:
        """Send a statement, and return its rows or its error; it must qualify all names outside pg_catalog.

        After the deadline, the answer is marked ``late``. Nothing is cancelled, and ``late()`` can go on waiting.
        """
        loop = asyncio.get_running_loop()
        self._warnings.clear()
        if self.pg.transaction_status == pq.TransactionStatus.IDLE:
            statement = FOR_TRANSACTION + statement
        try:
            self.pg.send_query(statement.encode())
            sent = loop.time()
        except OperationalError as error:
            return Answer(None, error=_line(str(error)))
        try:
            async with deadline:
                return await self._answer(sent)
        except TimeoutError:
            return Answer(None, sent, error="no answer within the deadline", late=True)

    async def late(self) -> None:
        """Wait for the result of a statement that has missed its deadline, or the connection's end; discard it."""
        await self._answer(0.0)

    async def cancel(self, late: Answer, deadline: Deadline) -> Answer:
        """Cancel the statement whose answer is ``late``; return its answer, or ``late`` if none comes in time."""
        try:
            async with deadline:
                await self._send_cancel_request()
                return await self._answer(late.sent or 0.0)
        except TimeoutError, OperationalError:
            return late

    async def _send_cancel_request(self) -> None:
        request = self.pg.cancel_conn()
        try:
            request.start()
            step = pq.PollingStatus.WRITING
            while step in {pq.PollingStatus.READING, pq.PollingStatus.WRITING}:
                await wait_for_socket(request.socket, write=step == pq.PollingStatus.WRITING)
                step = pq.PollingStatus(request.poll())
        finally:
            request.finish()

    async def _answer(self, sent: float) -> Answer:
        """Wait for the last result of the statement sent at the time ``sent``; a lost connection gives an error."""
        result: pq.abc.PGresult | None = None
        try:
            while self.pg.flush():
                await wait_for_socket(self.pg.socket, write=True)
            while True:
                while self.pg.is_busy():
                    await wait_for_socket(self.pg.socket)
                    self.pg.consume_input()
                following = self.pg.get_result()
                if following is None:
                    break
                result = following
        except OperationalError as error:
            # Its last words say why the connection ended, but not what became of the commit.
            message = _text(result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY)) if result else self._last_words
            return Answer(None, sent, error=_line(message or str(error)))
        return self._read(result, sent)

    def _read(self, result: pq.abc.PGresult | None, sent: float) -> Answer:
        warning = "; ".join(self._warnings)[:WORDS]
        if result is not None and result.status in GOOD:
            rows = [
                [_text(result.get_value(row, column)) for column in range(result.nfields)]
                for row in range(result.ntuples)
            ]
            return Answer(rows, sent, warning=warning)
        state = _text(result.error_field(pq.DiagnosticField.SQLSTATE)) if result else ""
        message = result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY) if result else None
        error = _text(message) or _line(self.pg.get_error_message())
        return Answer(None, sent, said_no=rolled_back(state or ""), error=(error or "")[:WORDS], state=state or "")

    def alive(self) -> bool:
        """Say whether the idle connection is still open, without a query: any unread input means that it ends."""
        if not self.usable:
            return False
        unread = select.poll()
        unread.register(self.pg.socket, select.POLLIN)
        return not unread.poll(0)

    def farewell(self) -> str:
        """Return the FATAL message with which the server closed the connection, or a generic text."""
        with suppress(OperationalError):
            self.pg.consume_input()
            self.pg.is_busy()  # reads what has come
        return self._last_words or "the connection was ended"

    @property
    def usable(self) -> bool:
        """Whether another statement can be sent."""
        return self.pg.status == pq.ConnStatus.OK and self.pg.transaction_status == pq.TransactionStatus.IDLE

    def close(self) -> None:
        """Close the connection without waiting for the server."""
        self.pg.finish()


async def connect(target: Target) -> Connection:
    """Connect to the first host that fits, as libpq chooses it.

    libpq goes on after a refused TCP connection, ``connect_timeout``, a server that starts or stops, and a server
    with the wrong role. Any other error ends the attempt, as does a silent host without ``connect_timeout``.

    Raises:
        Unreachable: no host was to be had.
    """
    error = Unreachable(target.place, "no host is named")
    for attempt in target.attempts():
        place = host_and_port(attempt.host or attempt.address or "localhost", attempt.port)
        try:
            addresses = await _found(target, attempt, place)
        except Unreachable as problem:
            error = problem
            continue
        for address in addresses:
            result = await _open(target, attempt, address, place)
            if isinstance(result, Connection):
                return result
            error = result.error
            if result.then == "nothing":
                raise error
            if result.then == "next host":
                break
    raise error


async def _found(target: Target, attempt: Attempt, place: str) -> list[str]:
    most_s = target.timeout_s or LOGIN_S
    try:
        async with Deadline(most_s):
            return await addresses_of(attempt)
    except TimeoutError:
        raise Unreachable(place, f"the host name was not resolved within {most_s:g} s") from None
    except (OSError, UnicodeError) as problem:
        why = problem.strerror if isinstance(problem, OSError) else "the host name is not valid"
        raise Unreachable(place, f"no such host ({why})") from None


async def _open(target: Target, attempt: Attempt, address: str, place: str) -> Connection | _Failure:
    """Connect to one IP address of a host; on failure, return the error and what libpq would try next.

    ``place`` is the host's name in messages.
    """
    hosts = attempt.options | {"hostaddr": address}
    if "," not in "".join(hosts.values()):  # lists of unequal length are left for libpq to complain of
        hosts |= {"host": f"{attempt.host},{NO_HOST}", "hostaddr": f"{address},"}
    conninfo = make_conninfo(
        target.conninfo,
        **hosts,
        load_balance_hosts="disable",
        target_session_attrs=attempt.attributes,
        application_name=target.options.get("application_name", APPLICATION_NAME),
    )
    pg = pq.PGconn.connect_start(conninfo.encode())
    most_s, was_accepted = target.timeout_s or LOGIN_S, False
    try:
        step = pq.PollingStatus.WRITING if pg.status != pq.ConnStatus.BAD else pq.PollingStatus.FAILED
        async with Deadline(most_s):
            while step in {pq.PollingStatus.READING, pq.PollingStatus.WRITING}:
                was_accepted |= step == pq.PollingStatus.READING
                await wait_for_socket(pg.socket, write=step == pq.PollingStatus.WRITING)
                step = pq.PollingStatus(pg.connect_poll())
    except TimeoutError:
        pg.finish()
        what = f"no answer within {most_s:g} s"
        if not target.timeout_s and target.hosts[1:]:
            what += "; without connect_timeout, libpq tries no other host"
        return _Failure(Unreachable(place, what), "next address" if target.timeout_s else "nothing")
    except BaseException:
        pg.finish()
        raise
    if step == pq.PollingStatus.OK:
        return Connection(pg, place)
    message = pg.get_error_message()
    pg.finish()
    what = _line(message)
    by_server = _SERVER_SAID.match(what) is not None
    error = Unreachable(place, what, closed="refused" in what or by_server, by_server=by_server)
    if NO_HOST in message or (target.is_forwarded and not by_server):
        return _Failure(error, "next host" if was_accepted else "next address")
    return _Failure(error, "nothing")


async def wait_for_socket(descriptor: int, *, write: bool = False) -> None:
    """Wait until a socket can be read, or written."""
    loop, ready = asyncio.get_running_loop(), asyncio.Event()
    watch, unwatch = (loop.add_writer, loop.remove_writer) if write else (loop.add_reader, loop.remove_reader)
    watch(descriptor, ready.set)
    try:
        await ready.wait()
    finally:
        unwatch(descriptor)


def _text(value: bytes | None) -> str | None:
    return None if value is None else value.decode(errors="replace")


def _line(told: str) -> str:
    """Return the most useful line of libpq's error text ``told``, shortened: the server's message, or the first."""
    told = told.removeprefix("consuming input failed: ")
    lines = [_PREFIX.sub("", line.strip()) for line in told.splitlines() if line.strip()]
    first = lines[0] if lines else "the connection broke"
    return next(filter(_SERVER_SAID.match, lines), first)[:WORDS]
