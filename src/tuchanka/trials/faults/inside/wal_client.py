"""Streams this machine's WAL as a backup client that confirms whole segments only: ``wal_client.py PORT``.

It answers when it is asked for a sign of life, so the server keeps it; and never confirms the last, partial segment.
"""

import socket
import struct
import sys
import time

SEGMENT = 16 * 1024 * 1024
NAME = b"tuchanka-people"
EVERY_S = 0.5


class Connection:
    """PostgreSQL's protocol, as much of it as replication takes."""

    def __init__(self, port: str) -> None:
        self.wire = socket.socket(socket.AF_UNIX)
        self.wire.connect(f"/run/postgresql/.s.PGSQL.{port}")
        start = struct.pack(">I", 196608) + b"user\0postgres\0replication\0true\0application_name\0" + NAME + b"\0\0"
        self.wire.sendall(struct.pack(">I", len(start) + 4) + start)
        self.row()

    def exactly(self, length: int) -> bytes:
        """Return the next bytes; end where the server has closed the connection."""
        data = b""
        while len(data) < length:
            more = self.wire.recv(length - len(data))
            if not more:
                sys.exit("the server has closed the connection")
            data += more
        return data

    def message(self) -> tuple[bytes, bytes]:
        """Return the next message's kind and body; end where it is an error."""
        kind, length = struct.unpack(">cI", self.exactly(5))
        body = self.exactly(length - 4)
        if kind == b"E":
            sys.exit(repr(body))
        return kind, body

    def send(self, kind: bytes, body: bytes) -> None:
        """Send a message."""
        self.wire.sendall(kind + struct.pack(">I", len(body) + 4) + body)

    def row(self) -> list[str]:
        """Return the row of an answer; empty where it has none."""
        cells: list[str] = []
        while True:
            kind, body = self.message()
            if kind == b"Z":
                return cells
            at = 2
            while kind == b"D" and at < len(body):
                (length,) = struct.unpack(">i", body[at : at + 4])
                at += 4
                cells.append(body[at : at + max(length, 0)].decode())
                at += max(length, 0)


def main(port: str) -> None:
    """Stream from the beginning of the current segment until the server ends it."""
    server = Connection(port)
    server.send(b"Q", b"IDENTIFY_SYSTEM\0")
    _, timeline, position, _ = server.row()
    high, low = (int(part, 16) for part in position.split("/"))
    have = ((high << 32) + low) // SEGMENT * SEGMENT
    server.send(b"Q", f"START_REPLICATION {have >> 32:X}/{have & 0xFFFFFFFF:X} TIMELINE {timeline}\0".encode())
    confirmed = 0.0
    while True:
        kind, body = server.message()
        if kind == b"c":
            server.send(b"c", b"")
            sys.exit("the server has ended the stream")
        if kind != b"d":
            continue
        if body[:1] == b"w":
            have = struct.unpack(">Q", body[1:9])[0] + len(body) - 25
        asked = body[:1] == b"k" and body[17] == 1
        if asked or time.monotonic() - confirmed > EVERY_S:
            confirmed = time.monotonic()
            server.send(b"d", b"r" + struct.pack(">QQQQB", have, have // SEGMENT * SEGMENT, 0, 0, 0))
            time.sleep(0.01 if asked else 0)


if __name__ == "__main__":
    main(sys.argv[1])
