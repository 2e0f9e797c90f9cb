"""Whose a table is: a process on a machine, told so that who comes later can say whether it has surely ended.

A table that isn't written to says nothing: its owner may be cut off from the server, and come back to count.
"""

import os
import re
import socket
from functools import cache
from pathlib import Path

_TOLD = re.compile(r"process (\d+) on \S+ \[(\S+)\]$")


def told(run: str) -> str:
    """Return who we are, for people and for ``is_gone``."""
    return f"{run} of tuchanka measure, process {os.getpid()} on {socket.gethostname()} [{_space()}]"


def is_gone(who: str) -> bool:
    """Whether the process that told this has surely ended: only from where it could be seen that shows."""
    found = _TOLD.search(who)
    if not found or found[2] != _space():
        return False
    try:
        os.kill(int(found[1]), 0)
    except ProcessLookupError:
        return True
    except PermissionError:  # the process belongs to another user
        return False
    return False


@cache
def _space() -> str:
    """Return what tells one space of process numbers from all others; empty where the system has no word for it."""
    try:
        boot = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
        return f"{boot}/{Path('/proc/self/ns/pid').stat().st_ino}"
    except OSError:
        return ""
