"""Lets commands that take no lock use one SSH connection after another, so that only the first command logs in.

ssh's own ``ControlPersist`` would discard the errors of a bastion. Here a master just stays, as it does while any
client is connected to its control socket. Each command still starts its own keeper, through sudo.
"""

import hashlib
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path

from tuchanka.base.runner import ENVIRONMENT

IDLE_S = 60
_IS_WANTED = ContextVar("logins are reused", default=False)


@contextmanager
def reuse_logins() -> Iterator[None]:
    """Share the SSH connections to servers that begin in the block with the user's other commands."""
    with _IS_WANTED.set(True):
        yield


def locate_shared_socket(settings: str) -> Path | None:
    """Return the control socket for a server with these effective SSH ``settings``, if its login is to be reused.

    That needs Linux, and the private directory of the user's session, which cron and CI lack, and which root must not
    borrow.
    """
    directory = Path(os.environ.get("XDG_RUNTIME_DIR", ""))
    is_possible = sys.platform == "linux" and directory.is_absolute() and directory.is_dir()
    if not (_IS_WANTED.get() and settings and is_possible):
        return None
    rights = directory.stat()
    key = f"{Path('/proc/self/ns/net').readlink()} {settings}"
    path = directory / f"tuchanka-ssh-{hashlib.sha256(key.encode()).hexdigest()[:20]}"
    # A socket's path has at most 107 bytes, and ssh adds 17 for a moment.
    return path if rights.st_uid == os.geteuid() and not rights.st_mode & 0o022 and len(bytes(path)) <= 90 else None


def hold_open(path: Path) -> bool:
    """Keep the master with this control socket for ``IDLE_S`` from now; say whether a master listens there."""
    with socket.socket(socket.AF_UNIX) as client:
        if client.connect_ex(str(path)):
            return False
        argv, nowhere = ["setsid", "--fork", "sleep", str(IDLE_S)], subprocess.DEVNULL
        return not subprocess.call(
            argv, stdin=client.fileno(), stdout=nowhere, stderr=nowhere, cwd="/", env=ENVIRONMENT
        )
