"""Reads a data directory without its server or PostgreSQL's programs. Sources: pg_control.h, pidfile.h."""

import os
import struct
from contextlib import suppress
from typing import NamedTuple

from tuchanka.node.session import as_postgres

CONTROL = struct.Struct("=Q8xi28xI")
CONTROL_FILE, CONTROL_BYTES = "global/pg_control", CONTROL.size
PID_FILE, PID_BYTES = "postmaster.pid", 32
SHUT_DOWN, IN_PRODUCTION = 1, 6


class Control(NamedTuple):
    """The system identifier, the state and the last checkpoint's timeline."""

    system: int
    state: int
    timeline: int


def decode_control(head: bytes) -> Control:
    """Decode the first bytes of pg_control. A missing or truncated file gives zeros."""
    return Control(*CONTROL.unpack_from(head)) if len(head) >= CONTROL_BYTES else Control(0, 0, 0)


def parse_postmaster_pid(head: bytes) -> int:
    """Return the process ID in postmaster.pid, or 0. After a crash it may name any process: see ``is_working_in``."""
    pid = head.partition(b"\n")[0]
    return int(pid) if pid.isdigit() else 0


def read_head(path: str, size: int) -> bytes:
    """Return the first bytes of a file. The keeper reads hundreds a second, and pathlib is too slow for that."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.read(descriptor, size)
    finally:
        os.close(descriptor)


def read_data_file(path: str, size: int) -> bytes:
    """Return the first bytes of a file in a data directory; none if the file cannot be read."""
    with suppress(FileNotFoundError, PermissionError), as_postgres():
        return read_head(path, size)
    return b""


def is_working_in(pid: int, directory: str) -> bool:
    """Say whether a process of the user postgres has this working directory."""
    with suppress(FileNotFoundError, ProcessLookupError, PermissionError), as_postgres():
        return os.path.samestat(os.stat(directory), os.stat(f"/proc/{pid}/cwd"))  # noqa: PTH116 - see read_head
    return False
