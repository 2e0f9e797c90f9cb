"""The copy of a pair on this node, as its files show it, and the marks that the keeper keeps for the copy."""

import hashlib
import os
import re
import signal
import struct
from contextlib import suppress
from pathlib import Path

from tuchanka.node_session import as_postgres
from tuchanka.stacks.pacemaker.pair.settings import PairFiles

CONTROL = struct.Struct("=Q8xi28xI")
"""The system identifier, the state and the last checkpoint's timeline. Source: PostgreSQL, pg_control.h."""
SHUT_DOWN = 1
SEGMENT = re.compile(r"[0-9A-F]{24}")
LABEL_BYTES = 4096


def replace_file(path: str, text: str | None, *, durable: bool = False) -> None:
    """Replace a file atomically; ``None`` removes the file."""
    target = Path(path)
    target.parent.mkdir(parents=True, exist_ok=True)
    if text is None:
        target.unlink(missing_ok=True)
    else:
        new = Path(f"{path}.new")
        new.write_text(text, encoding="utf-8")
        if durable:
            _flush(new)
        new.replace(target)
    if durable:
        _flush(target.parent)
        _flush(target.parent.parent)


def read_file(path: str) -> str | None:
    """Return the text of one of the keeper's own files, or ``None`` if the file does not exist."""
    try:
        return Path(path).read_text(encoding="utf-8")
    except FileNotFoundError:
        return None


def _flush(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


class LocalCopy:
    """A data directory and its server. Nothing here waits for the server."""

    def __init__(self, data: str, files: PairFiles) -> None:
        self.data = Path(data)
        self.files = files
        self._signalled: tuple[int, str | None] = (0, None)

    def is_sole(self) -> bool:
        """Say whether this copy is the only copy that may be promoted, or commit without its standby."""
        return Path(self.files.sole).exists()

    def set_sole(self, *, sole: bool) -> None:
        """Write or remove the mark durably. A copy that gives the mark up waits for its standby again."""
        if not sole:
            self.name_standbys(None)
        replace_file(self.files.sole, "" if sole else None, durable=True)

    def flush_marks(self) -> None:
        """Make the marks durable that an earlier keeper may have changed just before it was killed."""
        Path(self.files.kept).mkdir(parents=True, exist_ok=True)
        _flush(Path(self.files.kept))

    def is_known(self) -> bool:
        """Say whether the node has a record of its copy. A reinstalled node has none, and may have been sole."""
        return Path(self.files.record).exists()

    def is_complete(self) -> bool:
        """Say whether the data directory is still the directory that had every acknowledged commit.

        pg_basebackup, pg_rewind and a restore from an archive each leave a new backup label, also when run by hand.
        """
        recorded, found = (read_file(self.files.record) or "").split(), self.identify_data()
        return bool(found) and found == recorded[: len(found)]

    def record_complete(self) -> bool:
        """Record that the data directory has every acknowledged commit; false if it has no usable data."""
        found = self.identify_data()
        if found and not self.is_complete():
            replace_file(self.files.record, " ".join(found) + "\n", durable=True)
        return bool(found)

    def identify_data(self) -> list[str]:
        """Return the system identifier and the digest of the last backup label, if there is one."""
        system = self._read_control()[0]
        if not system or Path(f"{self.data}.rewinding").exists():
            return []
        label = self._read("backup_label", LABEL_BYTES) or self._read("backup_label.old", LABEL_BYTES)
        return [str(system), *([hashlib.sha256(label).hexdigest()] if label else [])]

    def find_postmaster(self) -> int:
        """Return the server's process ID, or 0; after a crash, postmaster.pid may name any process."""
        pid = self._read("postmaster.pid", 32).partition(b"\n")[0]
        with suppress(FileNotFoundError, PermissionError, ProcessLookupError), as_postgres():
            if pid.isdigit() and self.data.samefile(f"/proc/{int(pid)}/cwd"):
                return int(pid)
        return 0

    def is_primary(self) -> bool:
        """Say whether the server runs as a primary, and has not written its shutdown checkpoint."""
        recovers = any((self.data / name).exists() for name in ("standby.signal", "recovery.signal"))
        return not recovers and bool(self.find_postmaster()) and self._read_control()[1] != SHUT_DOWN

    def read_checkpoint_timeline(self) -> int:
        """Return the timeline of the last checkpoint, or 0 without data."""
        return self._read_control()[2]

    def find_newest_timeline(self) -> int:
        """Return the newest timeline of which the copy has WAL, or 0."""
        with suppress(FileNotFoundError), as_postgres():
            names = (file.name for file in (self.data / "pg_wal").iterdir())
            return max((int(name[:8], 16) for name in names if SEGMENT.fullmatch(name)), default=0)
        return 0

    def name_standbys(self, names: str | None) -> None:
        """Override ``synchronous_standby_names``, or with ``None`` end the override; the server reloads once."""
        text = None if names is None else f"synchronous_standby_names = '{names}'\n"
        changes = text != read_file(self.files.names)
        if changes:
            replace_file(self.files.names, text)
        # The first call also signals: an earlier keeper may have been killed between the write and the signal.
        pid = self.find_postmaster() if changes or text or not self._signalled[0] else 0
        if pid and (changes or self._signalled != (pid, text)):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGHUP)
            self._signalled = (pid, text)

    def _read_control(self) -> tuple[int, int, int]:
        head = self._read("global/pg_control", CONTROL.size)
        return CONTROL.unpack(head) if len(head) == CONTROL.size else (0, 0, 0)

    def _read(self, name: str, size: int) -> bytes:
        with suppress(FileNotFoundError, PermissionError), as_postgres(), (self.data / name).open("rb") as file:
            return file.read(size)
        return b""
