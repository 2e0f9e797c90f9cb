"""Writes a new topology and its passphrase, and never replaces a file."""

import fcntl
import os
import secrets
from collections.abc import Iterable
from pathlib import Path

from tuchanka.base.errors import InputError
from tuchanka.base.files import printable, write_atomically
from tuchanka.manage.install.own_files import hide_from_git, password_in


def locate_passphrase(topology: Path) -> Path:
    """Return the passphrase file that belongs to a topology file."""
    return topology.parent / f"{topology.name.removesuffix('.toml')}.passphrase"


def check_destination(topology: Path) -> None:
    """Raise ``InputError`` unless the topology file can be created, and an existing passphrase file is usable."""
    where, hint = printable(str(topology)), "name another file with --topology"
    if os.path.lexists(topology):
        raise InputError("already exists", where=where, hint=f"edit that file, or {hint}", code="file-exists")
    if not topology.parent.is_dir() or not os.access(topology.parent, os.W_OK):
        raise InputError("is not in a writable directory", where=where, hint=hint, code="file-unwritable")
    if os.path.lexists(locate_passphrase(topology)):
        password_in(locate_passphrase(topology))


def create_files(topology: Path, text: str, secret_files: Iterable[str] = ()) -> list[Path]:
    """Write the passphrase unless it exists, and the topology last, so that a killed run can be repeated.

    First make git ignore the ``secret_files``, whether or not the directory is in a work tree yet.
    Return the new files.
    """
    passphrase, created = locate_passphrase(topology), [topology]
    directory = os.open(topology.parent, os.O_RDONLY)
    try:
        fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
        check_destination(topology)
        hide_from_git(topology.parent, secret_files)
        if not passphrase.exists():
            write_atomically(passphrase, f"{secrets.token_hex(24)}\n", mode=0o600)
            created.append(passphrase)
        write_atomically(topology, text)
        os.fsync(directory)
    except BlockingIOError as error:
        what = "another program has locked its directory"
        raise InputError(what, where=str(topology), hint="repeat the command", code="file-unwritable") from error
    finally:
        os.close(directory)
    return created
