"""The copy of a pair on this node, as its files and processes show it, and the keeper's marks for the copy."""

import hashlib
import logging
import re
import signal

from tuchanka.base.instance_paths import OTHER_COLLATION
from tuchanka.node import data_directory
from tuchanka.node.common.files import SEALED
from tuchanka.node.data_directory import CONTROL_BYTES, CONTROL_FILE, PID_BYTES, PID_FILE, SHUT_DOWN
from tuchanka.node.pair.host import Host
from tuchanka.node.pair.marks import EPOCH_LEAP, Marks
from tuchanka.node.pair.settings import PairFiles

LOG = logging.getLogger(__name__)
SEGMENT = re.compile(r"[0-9A-F]{24}")
WAITING_TITLE = re.compile(r" waiting for ([0-9A-F]+)/([0-9A-F]+)$")
"""Source: PostgreSQL, SyncRepWaitForLSN."""
RECEIVER_TITLE = re.compile(r": walreceiver\b")
RECEIVED_TITLE = re.compile(r": walreceiver +streaming ([0-9A-F]+)/([0-9A-F]+)")
"""The receiver shows an LSN after it has flushed that WAL. Source: PostgreSQL, XLogWalRcvFlush."""
LABEL_BYTES = OPTIONS_BYTES = 4096
FIRST_AID = b"tuchanka.first_aid"
"""A setting with which first aid starts a server; nothing else in the cluster starts a server as a primary."""


def _parse_lsn(pattern: re.Pattern[str], title: str) -> int:
    """Return the LSN that ``pattern`` finds in a process title, or 0."""
    match = pattern.search(title)
    return int(match[1], 16) << 32 | int(match[2], 16) if match else 0


class LocalCopy:
    """A data directory and its server. Nothing here waits for the server."""

    def __init__(
        self, data: str, files: PairFiles, host: Host | None = None, *, has_failover_slots: bool = False
    ) -> None:
        self.data, self.files, self.host = data, files, host or Host()
        self._has_failover_slots = has_failover_slots
        self._signalled: tuple[int, str | None] = (0, None)
        self._was_sole, self._epoch, self._record = False, 0, ""
        """What this process has seen of the marks, so that deleting their files changes nothing."""
        self._receiver = (0, "", 0)
        """The process, the socket and the port of the WAL receiver."""
        self._write_error = ""

    def read_marks(self) -> Marks:
        """Return the stored facts that decide whether this copy of the pair may be promoted."""
        timeline = self.read_watched_run()[0]
        return Marks(self.is_sole(), self.is_complete(), self.is_known(), self.read_epoch(), timeline)

    def is_sole(self) -> bool:
        """Say whether this copy is the only copy that may be promoted, or commit without its standby."""
        self._was_sole = self._was_sole or self.host.exists(self.files.sole)
        return self._was_sole

    def has_other_collation(self) -> bool:
        """Say whether this standby is barred from promotion, as its glibc or ICU sorts unlike the primary's."""
        return self.host.exists(self.data + OTHER_COLLATION) and not self.is_primary()

    def set_sole(self, *, sole: bool) -> None:
        """Durably mark this copy as the only one that may be promoted or commit alone, or remove that mark.

        Without the mark, commits wait for the standby again, and the time spent alone is added to the statistics.
        """
        if not sole:
            self.name_standbys(None)
        self.record_epoch(0)
        alone_s = 0 if sole else self.host.measure_age(self.files.sole)
        self.host.replace_file(self.files.sole, "" if sole else None, durable=True)
        self._was_sole = sole
        if alone_s:
            total_s = sum(self._read_numbers(self.files.time_alone)[:1]) + alone_s
            self._write_evidence(self.files.time_alone, f"{total_s} {alone_s}\n")

    def repair_marks(self) -> None:
        """Write the state files that decide on a promotion again from memory, if they were deleted."""
        self.record_epoch(0)
        if self._was_sole and not self.host.exists(self.files.sole):
            LOG.warning("%s was deleted, and is written again", self.files.sole)
            self.set_sole(sole=True)
        self._record = self.host.read_file(self.files.record) or self._record
        if self._record and not self.is_known():
            self.host.replace_file(self.files.record, self._record, durable=True)

    def flush_marks(self) -> None:
        """Fsync the directory of the pair's state files, which a killed pair-keeper may have just changed."""
        self.host.flush_directory(self.files.kept)

    def read_epoch(self) -> int:
        """Return the newest known epoch: the pair's counter that exposes a stale right to be promoted."""
        self._epoch = max([self._epoch, *self._read_numbers(self.files.epoch)])
        return self._epoch

    def record_epoch(self, epoch: int) -> None:
        """Raise the stored epoch, the counter that exposes a stale right to be promoted, to at least ``epoch``."""
        self._epoch = max(self.read_epoch(), epoch)
        if self._epoch:
            self._write_evidence(self.files.epoch, f"{self._epoch}\n")

    def begin_epoch(self, epoch: int) -> None:
        """Write a new epoch, the pair's counter that exposes a stale right to be promoted, to its file.

        Unlike ``record_epoch``, this forgets a number that can't be written: a peer that records a lost epoch would
        outdate this copy.
        """
        self._write_evidence(self.files.epoch, f"{epoch}\n")

    def read_watched_run(self) -> tuple[int | None, int]:
        """Return the timeline that this copy last wrote under pair-keeper, and that server's start time.

        The timeline is 0 if the copy wrote none. Without a record, return ``(None, 0)``.
        """
        numbers = self._read_numbers(self.files.watched)
        return (numbers[0], numbers[1]) if len(numbers) == 2 else (None, 0)

    def record_watched_run(self, timeline: int) -> None:
        """Store the timeline that this copy writes as pair-keeper's primary (0: none), and the server's start."""
        self._write_evidence(self.files.watched, f"{timeline} {self.read_start_time()}\n")

    def is_new_standby(self) -> bool:
        """Say whether a standby still lacks the file by which a later start outside the cluster is detected."""
        is_new = not (self.host.exists(self.files.watched) or self.is_sole())
        return is_new and self.is_standby() and not self.is_in_production()

    def has_unwatched_run(self) -> bool:
        """Say whether the stopped copy last ran as a primary outside the cluster, and that is not recorded yet."""
        timeline, started = self.read_watched_run()
        if timeline is None or self.is_sole() or self.is_standby() or self.find_postmaster():
            return False
        if FIRST_AID in self._read("postmaster.opts", OPTIONS_BYTES):
            return False
        return self.is_complete() and self.read_start_time() > started

    def note_unwatched_run(self) -> None:
        """If this copy ran as a primary outside the cluster, void the peer's right to run alone: raise the epoch."""
        if self.has_unwatched_run():
            LOG.warning("this copy has been a primary outside the cluster")
            self.record_epoch(self.read_epoch() + EPOCH_LEAP)
            self.record_watched_run(0)

    def is_known(self) -> bool:
        """Say whether this node has ever recorded a data directory as having every acknowledged commit.

        A reinstalled node has no such record, and may have had the pair's only promotable copy.
        """
        return self.host.exists(self.files.record)

    def is_complete(self) -> bool:
        """Say whether the data directory is still the directory that had every acknowledged commit.

        pg_basebackup, pg_rewind and a restore from an archive each leave a new backup label, also when run by hand.
        """
        recorded, identity = (self.host.read_file(self.files.record) or "").split(), self.identify_data()
        return bool(identity) and identity == recorded[: len(identity)]

    def record_complete(self) -> bool:
        """Record that the data directory has every acknowledged commit; false if it has no usable data."""
        identity = self.identify_data()
        if identity and not self.is_complete():
            self.repair_marks()  # a record without the deleted mark would say that this copy was not sole
            self.host.replace_file(self.files.record, " ".join(identity) + "\n", durable=True)
        return bool(identity)

    def identify_data(self) -> list[str]:
        """Return the system identifier and any backup label's digest; empty if the data is absent or half changed."""
        system = self._read_control().system
        if not system or self.host.exists(f"{self.data}.rewinding"):
            return []
        label = self._read("backup_label", LABEL_BYTES) or self._read("backup_label.old", LABEL_BYTES)
        return [str(system), *([hashlib.sha256(label).hexdigest()] if label else [])]

    def find_postmaster(self) -> int:
        """Return the server's process ID, or 0; after a crash, postmaster.pid may name any process."""
        pid = data_directory.parse_postmaster_pid(self._read(PID_FILE, PID_BYTES))
        return pid if pid and self.host.is_working_in(pid, self.data) else 0

    def read_start_time(self) -> int:
        """Return when a server was last started on this data directory, or 0."""
        return self.host.read_modification_time(f"{self.data}/postmaster.opts")

    def is_standby(self) -> bool:
        """Say whether the server is in recovery, or would be after a start."""
        return any(self.host.exists(f"{self.data}/{name}") for name in ("standby.signal", "recovery.signal"))

    def is_primary(self) -> bool:
        """Say whether the server runs as a primary, and has not written its shutdown checkpoint."""
        return not self.is_standby() and bool(self.find_postmaster()) and self._read_control().state != SHUT_DOWN

    def is_unmanaged_primary(self) -> bool:
        """Say whether a primary that was frozen (sealed) has resumed, and Pacemaker has not taken it over yet."""
        return self.host.exists(SEALED + self.files.instance) and self.is_primary()

    def is_in_production(self) -> bool:
        """Say whether pg_control is that of a primary that was not shut down."""
        return self._read_control().state == data_directory.IN_PRODUCTION

    def read_checkpoint_timeline(self) -> int:
        """Return the timeline of the last checkpoint, or 0 without data."""
        return self._read_control().timeline

    def find_newest_timeline(self) -> int:
        """Return the newest timeline of which the copy has WAL, or 0."""
        names = self.host.list_data_files(f"{self.data}/pg_wal")
        return max((int(name[:8], 16) for name in names if SEGMENT.fullmatch(name)), default=0)

    def find_receiver_port(self, primary_port: int) -> int:
        """Return the TCP port from which this copy's WAL receiver is connected, or was last connected, or 0."""
        if not self.is_still_receiving() and self._receiver[1] not in self.host.list_sockets(self._receiver[0]):
            for pid in self._find_processes(RECEIVER_TITLE):
                ports = self.host.list_connections(primary_port)
                for name in self.host.list_sockets(pid).intersection(ports):
                    self._receiver = (pid, name, ports[name])
        return self._receiver[2]

    def is_still_receiving(self) -> bool:
        """Say whether the WAL receiver still has the connection that ``find_receiver_port`` has found."""
        return self.host.is_still_open(self._receiver[1])

    def read_received(self) -> int:
        """Return the LSN up to which the WAL receiver has flushed, according to its title, or 0."""
        return next((_parse_lsn(RECEIVED_TITLE, title) for title in self._find_processes(RECEIVED_TITLE).values()), 0)

    def find_waiters(self) -> frozenset[tuple[int, str]]:
        """Return the process ID and the title of each session whose commit waits for the standby."""
        return frozenset(self._find_processes(WAITING_TITLE).items())

    def read_awaited(self, pid: int) -> int:
        """Return the LSN of a session's commit while that commit waits for the standby, or 0."""
        return _parse_lsn(WAITING_TITLE, self.host.read_title(pid))

    def find_held(self) -> dict[int, int]:
        """Return process ID → LSN for the waiting commits whose sessions are suspended."""
        waiters = (pid for pid, _ in self.find_waiters() if self.host.read_signals(pid).is_suspended)
        return {pid: self.read_awaited(pid) for pid in sorted(waiters)}

    def name_standbys(self, names: str | None, *, successor: str = "", may_rewind: bool = False) -> None:
        """Set ``synchronous_standby_names`` to ``names`` in an included file, or with ``None`` remove it; reload.

        Empty ``names`` are for a copy that is running alone; its commits can still wait for a ``successor``.

        If the peer ``may_rewind``, segments are not recycled, because pg_rewind would copy them. Otherwise they are:
        during a batch job, commits wait for each segment that has to be created.
        """
        awaited = f'"{successor}"' if successor else names
        text = None if names is None else f"synchronous_standby_names = '{awaited}'\n"
        if text and not names and self._has_failover_slots:  # consumers wait for the standby exactly when commits do
            text += "synchronized_standby_slots = ''\n"
        if text and may_rewind:
            text += "wal_recycle = off\n"
        changes = text != self.host.read_file(self.files.names)
        if changes:
            self.host.replace_file(self.files.names, text)
        # The first call also signals: an earlier keeper may have been killed between the write and the signal.
        pid = self.find_postmaster() if changes or text or not self._signalled[0] else 0
        if pid and (changes or self._signalled != (pid, text)):
            self.host.send_signal(pid, signal.SIGHUP)
            self._signalled = (pid, text)

    def reload_server(self) -> None:
        """Have the server read its configuration again."""
        if pid := self.find_postmaster():
            self.host.send_signal(pid, signal.SIGHUP)

    def _find_processes(self, title: re.Pattern[str]) -> dict[int, str]:
        postmaster = self.find_postmaster()
        children = self.host.list_children(postmaster) if postmaster else {}
        return {pid: text for pid, text in children.items() if title.search(text)}

    def _write_evidence(self, path: str, text: str) -> None:
        """Write a file durably if its text differs; only log a failure, once.

        This is for files that the election does not need: with a full disk, this node must still let its peer take
        over.
        """
        if self.host.read_file(path) == text:
            return
        try:
            self.host.replace_file(path, text, durable=True)
        except OSError as error:
            if self._write_error != str(error.errno):
                LOG.warning("cannot write %s: %s", path, error)
            self._write_error = str(error.errno)

    def _read_numbers(self, path: str) -> list[int]:
        """Return the whole numbers in a file; empty if it is missing."""
        return [int(word) for word in (self.host.read_file(path) or "").split() if word.isdecimal()]

    def _read_control(self) -> data_directory.Control:
        return data_directory.decode_control(self._read(CONTROL_FILE, CONTROL_BYTES))

    def _read(self, name: str, size: int) -> bytes:
        return self.host.read_data_file(f"{self.data}/{name}", size)
