"""Carries the *tail* of a crashed primary's WAL, which its standby has not received, through the keepers.

``agent/crash_failover.pl`` decides. The standby's keeper appends the tail to its WAL, as a WAL receiver would, and
the server verifies each record. A ``restore_command`` would replace the whole segment, with its confirmed commits.
"""

import base64
import logging
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tuchanka.node.pair.election import Election
from tuchanka.node.pair.host import Host
from tuchanka.node.pair.local_copy import SEGMENT
from tuchanka.node.pair.local_server import LocalServer
from tuchanka.node.pair.settings import Settings
from tuchanka.node.postgres.wal import Segment, segment_name
from tuchanka.node.session import as_postgres

LOG = logging.getLogger(__name__)
PIECE_BYTES, MOST_BYTES, SEND_S = 128 << 10, 4 << 20, 1.0
"""The agent has a long tail sent in parts, each within these limits. Pacemaker's messages wait behind one piece."""


def _list_pieces(wal: Path, timeline: int, start: int, end: int) -> Iterator[tuple[Path, int, int]]:
    """Yield the file, the offset and the size of each piece of the WAL between two LSNs."""
    segment_bytes = _measure_segment(wal)
    while start < end:
        number, offset = divmod(start, segment_bytes)
        size = min(end - start, segment_bytes - offset, PIECE_BYTES)
        yield wal / segment_name(Segment(timeline, number), segment_bytes), offset, size
        start += size


def _measure_segment(wal: Path) -> int:
    """Return the WAL segment size in bytes, from the largest segment in the directory; 1 if there is none."""
    return max((file.stat().st_size for file in wal.iterdir() if SEGMENT.fullmatch(file.name)), default=1)


def read_tail(wal: Path, timeline: int, start: int, end: int) -> Iterator[bytes]:
    """Yield the WAL between two LSNs in chunks, each fsynced first: a standby must get no WAL that can be lost."""
    for path, offset, size in _list_pieces(wal, timeline, start, end):
        with path.open("rb") as file:
            os.fsync(file.fileno())
            yield os.pread(file.fileno(), size, offset)


def append_tail(wal: Path, timeline: int, start: int, tail: bytes) -> None:
    """Write the WAL bytes ``tail`` into the directory ``wal`` at the LSN ``start``, and fsync them.

    A missing segment gets its name only when it has its full size.
    """
    for path, offset, size in _list_pieces(wal, timeline, start, start + len(tail)):
        if not offset and not path.exists():
            with tempfile.NamedTemporaryFile(dir=wal, prefix="xlogtemp.") as new:
                os.posix_fallocate(new.fileno(), 0, _measure_segment(wal))
                os.fsync(new.fileno())
                os.link(new.name, path)
            Host().flush_directory(str(wal))
        with path.open("r+b") as file:
            file.seek(offset)
            file.write(tail[:size])
            file.flush()
            os.fsync(file.fileno())
        tail = tail[size:]


class WalTail:
    """Both sides of the transfer."""

    def __init__(self, settings: Settings, election: Election, server: LocalServer) -> None:
        self.settings, self.election, self.server, self.copy = settings, election, server, election.copy
        self._range, self._received = "", b""
        self._stored_end: tuple[int, int] | None = None
        """The timeline and the LSN at which the last stored part of a tail ends."""
        election.other_questions |= {"standby": self._describe_own_copy, "tail": self._take_piece}

    def describe_standby(self) -> str:
        """Ask the peer about its standby; return "NODE TIMELINE WAL_END REPLAYED SLOTS", or "no" if it is unfit."""
        if self.copy.is_sole() or not self.election.ask_peer("standby"):
            return "no"
        return " ".join((self.settings.peer, *self.election.details))

    def send(self, timeline: int, start: int, end: int) -> bool:
        """Send the WAL between two LSNs to the peer; say whether the peer has stored all of it in time."""
        clock = self.copy.host.read_clock
        deadline, offset = clock() + SEND_S, 0
        if end - start > MOST_BYTES:
            return False
        try:
            with as_postgres():
                pieces = [*read_tail(Path(self.copy.data, "pg_wal"), timeline, start, end)]
        except OSError as error:
            LOG.warning("cannot read the end of the WAL: %s", error)
            return False
        for piece in pieces:
            text = base64.b64encode(piece).decode()
            if clock() > deadline or not self.election.ask_peer("tail", timeline, start, end, offset, text):
                return False
            offset += len(piece)
        return offset == end - start

    def _describe_own_copy(self, _words: list[str]) -> list[str] | None:
        """Return this standby's timeline, WAL end, replayed LSN and logical slots; ``None`` if it can't take over."""
        can_take_over = self.copy.is_complete() and not self.copy.has_other_collation()
        state = self.server.describe_standby() if can_take_over else ""
        return [str(self.copy.find_newest_timeline()), *state.split()] if state else None

    def _take_piece(self, words: list[str]) -> list[str] | None:
        """Buffer a chunk of WAL from the peer, and store the range after its last chunk; ``[]`` is yes, ``None`` no.

        ``words`` are the timeline, the range's first and last LSN, the chunk's offset, and its bytes in Base64.
        """
        if len(words) != 5:
            return None
        timeline, start, end, offset = map(int, words[:4])
        if not offset:
            self._range, self._received = f"{timeline} {start}", b""
        if (self._range, len(self._received)) != (f"{timeline} {start}", offset):
            return None
        self._received += base64.b64decode(words[4])
        return [] if len(self._received) < end - start or self._store(timeline, start) else None

    def _store(self, timeline: int, start: int) -> bool:
        """Append the buffered WAL to pg_wal at the LSN ``start``; false if that fails, or the WAL ends elsewhere."""
        tail, self._received = self._received, b""
        if not self._is_end_of_wal(timeline, start):
            return False
        try:
            with as_postgres():
                append_tail(Path(self.copy.data, "pg_wal"), timeline, start, tail)
        except OSError as error:
            LOG.warning("cannot store the end of the primary's WAL: %s", error)
            return False
        self._stored_end = timeline, start + len(tail)
        self.copy.reload_server()  # which ends the startup process's pause
        return True

    def _is_end_of_wal(self, timeline: int, position: int) -> bool:
        """Say whether the standby's WAL ends at this LSN, counting appended WAL that it has not replayed yet."""
        if not (standby := self._describe_own_copy([])):
            return False
        server_timeline, server_end = map(int, standby[:2])
        if server_timeline != timeline or server_end > position:
            return False
        return server_end == position or self._stored_end == (timeline, position)
