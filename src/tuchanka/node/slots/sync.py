"""Keeps PostgreSQL's slot synchronization working on one copy, whichever role that copy has.

Under Pacemaker, each standby streams through a slot ``slot_sync_on_NODE``, which stops holding back VACUUM a minute
after that standby has left.
"""

import json
import os
import signal
import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

from tuchanka.base.errors import HostError
from tuchanka.base.files import write_atomically
from tuchanka.node.postgres.streaming import STREAMS
from tuchanka.node.session import Session
from tuchanka.node.slots.leftovers import SUCCESSOR, find_data, read_own_timeline
from tuchanka.node.slots.rules import STREAM_SLOT, SyncSettings, choose_awaited, render_overrides

EVERY_S, WAKE_S, STUCK_S, STOP_S = 0.5, 3.0, 10.0, 1.0
# A standby counts shortly before it streams, so that consumers wait for it before Patroni can make it synchronous.
# A standby keeps its copy of a slot only when the slot's catalog_xmin has reached the copy's.
LOOK = f"""
with slots as (select * from pg_replication_slots), activity as (select * from pg_stat_get_activity(null)),
 standbys as (select * from slots where slot_name = any ('{{%(standbys)s}}'))
select json_build_object(
 'is_standby', pg_is_in_recovery(),
 'standby_names', current_setting('synchronous_standby_names'),
 'streaming', array(select slot_name from standbys join pg_stat_get_wal_senders() on pid = active_pid where case
   when not pg_is_in_recovery() then state = 'streaming' or pg_current_wal_lsn() - flush_lsn < 16777216 end),
 'consumers', array(select active_pid from slots where slot_type = 'logical' and active),
 'needs_snapshot', exists (select from slots, standbys where slots.failover and slots.active and standbys.active
   and age(slots.catalog_xmin) > age(standbys.catalog_xmin)),
 'present', array(select slot_name from standbys),
 'stale', array(select slot_name from slots where starts_with(slot_name, '%(prefix)s') and not active and (
   slot_name not in (select slot_name from standbys) or invalidation_reason is not null
   or restart_lsn is not null and (pg_is_in_recovery() or inactive_since < now() - interval '60 s'))),
 'conninfo', current_setting('primary_conninfo'),
 'has_slot', current_setting('primary_slot_name') <> '',
 'receives', {STREAMS},
 'has_namesakes', exists (select from slots where failover and not synced),
 'worker', (select pid from activity where backend_type = 'slotsync worker'),
 'is_worker_asking', exists (select from activity where backend_type = 'slotsync worker' and wait_event ~* '^libpq'),
 'is_promotion_waiting', exists (select from activity where wait_event = 'ReplicationSlotsyncShutdown'))"""  # noqa: S608 - constants
DROP_NAMESAKES = f"""
select case when active then pg_terminate_backend(active_pid)::text else pg_drop_replication_slot(slot_name)::text end
 from pg_replication_slots where failover and not synced and pg_is_in_recovery()
  and exists (select from {SUCCESSOR})"""  # noqa: S608 - constants
HAS_SLOT = "select count(*) from pg_replication_slots where slot_name = '%s' and invalidation_reason is null"


@dataclass(frozen=True, slots=True)
class Look:
    """The answer to ``LOOK``.

    The xmin of a ``stale`` physical slot would hold back VACUUM. A former primary's own failover slots are
    namesakes of the slots to be synchronized.
    """

    is_standby: bool
    standby_names: str
    streaming: list[str]
    consumers: list[int]
    needs_snapshot: bool
    present: list[str]
    stale: list[str]
    conninfo: str
    has_slot: bool
    receives: bool
    has_namesakes: bool
    worker: int | None
    is_worker_asking: bool
    is_promotion_waiting: bool


class SlotSync:
    """Watches one copy. A statement that fails is in the server's log, and is repeated after the next look."""

    def __init__(self, sockets: str, settings: SyncSettings) -> None:
        self._sockets, self._settings = sockets, settings
        self._session = Session(sockets, settings.port, "slot-guard")
        self._standbys = set(settings.standbys.values())
        self._query = LOOK % {"standbys": ",".join(self._standbys), "prefix": STREAM_SLOT}
        self._consumers: list[int] = []
        self._answered_at = self._worker_free_at = self._woken_at = time.monotonic()
        self._loaded = ""

    def watch(self) -> NoReturn:
        """Keep the synchronization of failover slots working on the local server, forever."""
        repeat_maintenance(self.maintain, f"the failover slots on port {self._settings.port}", EVERY_S)

    def maintain(self) -> None:
        """Query the local server once, and do what slot synchronization needs in its role.

        A standby gets its slotsync worker woken, and unsynchronized failover slots dropped. A primary gets
        ``synchronized_standby_slots`` set to the standbys that logical consumers must wait for.
        """
        settings, data = self._settings, find_data(self._sockets, self._settings.port)
        if settings.passfile and Path(settings.cluster_passfile).exists():
            # The cluster's line matches only replication connections, and the worker connects to a database.
            lines = Path(settings.cluster_passfile).read_text(encoding="utf-8")
            update_file(settings.passfile, lines.replace(":replication:", ":*:"))
        row = self._session.ask(self._query, prepare=True) if data else None
        if not data or not row:
            self._handle_silence(data)
            return
        status = Look(**json.loads(row[0]))
        self._answered_at, self._consumers = time.monotonic(), status.consumers
        if settings.own_slot:
            self._renew_stream_slots(status)
        if status.is_standby:
            self._drive_worker(status, data)
            if status.receives and status.has_namesakes:
                self._session.ask(DROP_NAMESAKES % read_own_timeline(data))
            # A standby names all other nodes, so that consumers wait from the first moment after its promotion.
            self._configure(render_overrides(settings, self._standbys, has_slot=self._has_slot_on_primary(status)))
            return
        self._configure(render_overrides(settings, choose_awaited(settings, status.streaming, status.standby_names)))
        if status.needs_snapshot:  # an idle primary never writes the record by which a slot's catalog_xmin advances
            self._session.ask("select pg_log_standby_snapshot()")

    def _handle_silence(self, data: Path | None) -> None:
        """Handle a server that does not answer; ``data`` is its data directory, or ``None`` if it is stopped.

        A stopped server gets the settings for its next start. In a stopping server, the WAL senders of logical
        consumers are terminated, because the shutdown would wait for them without limit.
        """
        if data is None:
            self._loaded = ""
            update_file(self._settings.overrides, render_overrides(self._settings, self._standbys))
            return
        is_late = time.monotonic() > self._answered_at + STOP_S
        if self._consumers and is_late and b"\nstopping" in (data / "postmaster.pid").read_bytes():
            while self._consumers:
                send_signal(self._consumers.pop(), data, signal.SIGTERM)

    def _renew_stream_slots(self, look: Look) -> None:
        """Drop stale physical slots, and create one for each other node; ``look`` is the server's status.

        A new slot retains neither WAL nor rows until its standby connects.
        """
        for slot in look.stale:
            self._session.ask(f"select pg_drop_replication_slot('{slot}')")
        for slot in self._standbys - ({*look.present} - {*look.stale}):
            self._session.ask(f"select pg_create_physical_replication_slot('{slot}')")

    def _has_slot_on_primary(self, look: Look) -> bool:
        """Say whether this standby's physical slot exists on the primary; true if Patroni manages the slots.

        ``look`` is the standby's status. If the primary is not asked or does not answer, ``primary_slot_name``
        decides.
        """
        if not self._settings.own_slot:
            return True
        if (look.has_slot and look.receives) or not look.conninfo:
            return look.has_slot
        login = f"{look.conninfo} application_name=slot-guard"
        with closing(Session(self._sockets, self._settings.port, "slot-guard", login)) as primary:
            row = primary.ask(HAS_SLOT % self._settings.own_slot)
        return row == ["1"] if row else look.has_slot

    def _drive_worker(self, look: Look, data: Path) -> None:
        """Wake the standby's slotsync worker, which sleeps for up to 30 s, or end it if it hangs on a lost primary.

        ``look`` is the standby's status, and ``data`` its data directory.
        """
        now = time.monotonic()
        is_stuck = look.is_worker_asking and (look.is_promotion_waiting or now > self._worker_free_at + STUCK_S)
        if is_stuck or not look.is_worker_asking:
            self._worker_free_at = now
        if look.worker and (is_stuck or now > self._woken_at + WAKE_S):
            self._woken_at = now
            send_signal(look.worker, data, signal.SIGTERM if is_stuck else signal.SIGUSR1)

    def _configure(self, text: str) -> None:
        """Write ``text`` to the file that postgresql.conf includes, and reload the server unless it has that text."""
        if update_file(self._settings.overrides, text) or text != self._loaded:
            self._loaded = text if self._session.ask("select pg_reload_conf()") else ""


def repeat_maintenance(maintain: Callable[[], None], subject: str, every_s: float) -> NoReturn:
    """Call ``maintain`` forever. A failure to read or write a file is logged once for as long as it lasts."""
    reported = None
    while True:
        try:
            maintain()
            reported = None
        except (OSError, HostError) as error:
            if str(error) != reported:
                sys.stderr.write(f"cannot maintain {subject}: {error}\n")
            reported = str(error)
        time.sleep(every_s)


def update_file(path: str, text: str) -> bool:
    """Write a file unless it has this text, and return whether it was written."""
    file = Path(path)
    if file.exists() and file.read_text(encoding="utf-8") == text:
        return False
    write_atomically(file, text, mode=0o600)
    return True


def send_signal(pid: int, data: Path, number: signal.Signals) -> None:
    """Signal a process of the server, unless that process has ended."""
    with suppress(FileNotFoundError, ProcessLookupError):
        if data.samefile(f"/proc/{pid}/cwd"):
            os.kill(pid, number)
