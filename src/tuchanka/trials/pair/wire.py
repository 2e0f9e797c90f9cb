"""Follows PostgreSQL's wire protocol on a connection: whether the client waits, for what, and its channels. Pure."""

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

HEADER = 5
KEPT_BYTES = 1 << 16
"""How much of a message is examined; a message can have a gigabyte."""
MOST_STATEMENTS = MOST_NAMES = 1000
WITHOUT_EFFECT = (b"BEGIN", b"START", b"COMMIT", b"ROLLBACK")
READ_ONLY = b"\0C25006\0"
LITERAL_OR_COMMENT = re.compile(r"""("[^"]*")|'[^']*'|(\$\w*\$).*?\2|--[^\n]*|/\*.*?\*/""", re.DOTALL)
LISTEN = re.compile(r'(?:^|;)\s*(?:(listen|unlisten)\b\s*("(?:[^"]|"")+"|[\w$]+|\*)|discard\s+all)', re.IGNORECASE)
CUSTOM_SETTING = re.compile(r"""set_config\s*\(\s*(\$|'\w+\.)|set\s+(session\s+)?"?\w+"?\.""")
DOTTED_NAME = re.compile(r"[a-z_]\w{0,62}(?:\.\w+)+", re.ASCII)
BEGINS = re.compile(r"\s*(begin|start\s+transaction)\b", re.IGNORECASE)
COMMITS = re.compile(r"\s*(commit|end|prepare\s+transaction)\b", re.IGNORECASE)
WRITES = (b"INSERT", b"UPDATE", b"DELETE", b"MERGE")


class Moment(Enum):
    """A state of the protocol in which a connection can break."""

    IDLE = "when idle"
    LOGIN = "at login"
    STATEMENT = "outside a transaction"
    BEGIN = "at BEGIN"
    TRANSACTION = "inside a transaction"
    COMMIT = "at COMMIT"


@dataclass(frozen=True, eq=False)
class Address:
    """Where a server listens from its start to its stop. Only the loopback ``port`` asks for a password."""

    port: int
    socket: Path


@dataclass
class Traffic:
    """What all connections of an application have done since the last ``clear``.

    For each server, ``succeeded`` counts statements, and ``replied`` bytes. Standbys have ``refused`` writes.
    ``commits`` counts the transactions whose command tags show changed rows.
    """

    logins: int = 0
    succeeded: Counter[Address] = field(default_factory=Counter)
    replied: Counter[Address] = field(default_factory=Counter)
    refused: int = 0
    commits: int = 0
    last_moment: Moment | None = None
    takes_session_locks: bool = False

    def clear(self) -> None:
        """Begin to count again."""
        self.succeeded.clear()
        self.replied.clear()
        self.logins = self.refused = self.commits = 0


class Framer:
    """Splits a stream into messages, and keeps at most ``KEPT_BYTES`` of each body."""

    def __init__(self) -> None:
        self._unread = b""
        self._to_skip = 0

    @property
    def is_between_messages(self) -> bool:
        """Whether the last message is complete."""
        return not self._unread and not self._to_skip

    def split(self, chunk: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Take the next bytes, and yield the type and the body of each message."""
        data, start = self._unread + chunk, self._to_skip
        while (body := start + HEADER) <= len(data):
            length = max(0, int.from_bytes(data[start + 1 : body]) - 4)
            end = body + min(length, KEPT_BYTES)
            if end > len(data):
                break
            yield data[start : start + 1], data[body:end]
            start = body + length
        self._unread, self._to_skip = data[start:], max(0, start - len(data))


def encode_message(kind: bytes, body: bytes = b"") -> bytes:
    """Return a message as it is sent."""
    return kind + (len(body) + 4).to_bytes(4) + body


def encode_fatal(sqlstate: str, text: str) -> bytes:
    """Return the message with which a server ends a session."""
    return encode_message(b"E", f"SFATAL\0VFATAL\0C{sqlstate}\0M{text}\0\0".encode())


class Dialogue:
    """The state of a connection after its startup packet. ``query`` is the client's latest query.

    No catalog lists custom settings, so ``setting_names`` has each dotted name from the statements that set any.
    """

    def __init__(self, traffic: Traffic) -> None:
        self.query = self.previous_query = self._executed = ""
        self.channels: set[str] = set()
        self.setting_names: set[str] = set()
        self.is_logged_in = self.has_written = self.takes_session_locks = self._is_writing = False
        self.was_refused = False
        self._traffic = traffic
        self._requests, self._replies = Framer(), Framer()
        self._prepared: dict[bytes, str] = {}
        self._awaited = 1  # ReadyForQuery messages; the first ends the login
        self._is_extended = self._lacks_sync = self._lacks_reply = self._lacks_bind = self._in_transaction = False

    @property
    def is_waiting(self) -> bool:
        """Whether the server owes the client a reply."""
        return self._awaited > 0 or self._lacks_reply

    @property
    def is_idle(self) -> bool:
        """Whether the connection is between two transactions."""
        is_busy = self.is_waiting or self._in_transaction or self._lacks_sync or self._lacks_bind
        return not is_busy and self._requests.is_between_messages and self._replies.is_between_messages

    def add_request(self, chunk: bytes) -> Moment | None:
        """Take bytes from the client. Return a moment if they execute a statement, and no other is running."""
        moment, is_running = None, self._awaited > 0
        for kind, body in self._requests.split(chunk):
            match kind:
                case b"Q":
                    self._awaited += 1
                    self._is_extended = self._lacks_bind = False
                    self._note_query(body.partition(b"\0")[0].decode(errors="replace"))
                case b"P" | b"B" | b"E" | b"D":
                    self._add_extended(kind, body)
                case b"S" | b"F":
                    self._awaited += 1
                    self._lacks_sync = False
                case b"c" | b"f" if self._is_extended:  # the server has ignored each Sync during this COPY
                    self._awaited = 0
            if kind in b"QB" and not is_running and moment is None:
                moment = self._traffic.last_moment = self._classify_query()
        return moment

    def _classify_query(self) -> Moment:
        query = LITERAL_OR_COMMENT.sub(" ", self.query[:1000])
        if self._in_transaction:
            return Moment.COMMIT if COMMITS.match(query) else Moment.TRANSACTION
        return Moment.BEGIN if BEGINS.match(query) else Moment.STATEMENT

    def add_reply(self, chunk: bytes, server: Address) -> None:
        """Take bytes that a server has sent."""
        self._traffic.replied[server] += len(chunk)
        self._lacks_reply = False
        for kind, body in self._replies.split(chunk):
            self._follow_writes(kind, body)
            match kind:
                case b"Z":
                    self._awaited = max(0, self._awaited - 1)
                    self._in_transaction = body != b"I"
                    self._traffic.logins += not self.is_logged_in
                    self.is_logged_in = True
                case b"C" | b"I" | b"s" | b"W" if not body.startswith(WITHOUT_EFFECT):
                    self._traffic.succeeded[server] += 1
                case b"E" if READ_ONLY in body:
                    self._traffic.refused += 1
                    self.was_refused = True

    def _follow_writes(self, kind: bytes, body: bytes) -> None:
        if kind == b"C" and body.startswith(WRITES) and not body.endswith(b" 0\0"):
            self._is_writing = self.has_written = True
        elif kind == b"E" or (kind == b"C" and body.startswith(b"ROLLBACK")):
            self._is_writing = False
        elif kind == b"Z" and body == b"I":
            self._traffic.commits += self._is_writing
            self._is_writing = False

    def _add_extended(self, kind: bytes, body: bytes) -> None:
        self._is_extended = self._lacks_sync = self._lacks_reply = True
        first, second, *_ = (body + b"\0").split(b"\0", 2)
        if kind == b"P":
            self.query = self._prepared[first] = second.decode(errors="replace")
            self._lacks_bind = not first  # any other query would destroy the unnamed statement
            if len(self._prepared) > MOST_STATEMENTS:
                del self._prepared[next(iter(self._prepared))]
        elif kind == b"B":
            self._lacks_bind = False
            self._note_query(self._prepared.get(second, f"EXECUTE {second.decode(errors='replace')}"), body)

    def _note_query(self, query: str, parameters: bytes = b"") -> None:
        self.query, lower = query, query.lower()
        self.previous_query, self._executed = self._executed, query
        if "advisory_lock" in lower:
            self.takes_session_locks = self._traffic.takes_session_locks = True
        if CUSTOM_SETTING.search(lower) and len(self.setting_names) < MOST_NAMES:
            text = f"{lower} {parameters.decode('latin-1').lower()}"
            self.setting_names.update(DOTTED_NAME.findall(text.replace('"', "")))
        if "listen" not in lower and "discard" not in lower:
            return
        for verb, name in LISTEN.findall(LITERAL_OR_COMMENT.sub(r"\1", query)):
            channel = name[1:-1].replace('""', '"') if name.startswith('"') else name.lower()
            if verb.lower() == "listen":
                self.channels.add(channel)
            elif name in {"", "*"}:
                self.channels.clear()
            else:
                self.channels.discard(channel)
