"""Drops the replication slot of another node before the WAL that it keeps fills the disk.

max_slot_wal_keep_size cannot ensure that: the data or another instance may have taken the space. The cluster creates
the slot again, and the node then needs a base backup. The package ``slots`` has the work on logical slots.
"""

import json
import os
import sys
import time
from contextlib import closing, suppress
from pathlib import Path
from threading import Thread

from tuchanka.node.session import Session
from tuchanka.node.slots.leftovers import drop_former_slots, drop_unwanted_slots, find_data
from tuchanka.node.slots.rules import REPLICA_PREFIX, STREAM_SLOT, SyncSettings
from tuchanka.node.slots.subscriptions import SubscriptionGuard
from tuchanka.node.slots.sync import SlotSync
from tuchanka.node.slots.timeouts import TimeoutKeeper, read_timeout_settings

EVERY_S, QUERY_S = 5, 600
# A slot is "extended" when it keeps more than max_wal_size.
RELEASE_OLDEST = """SELECT slot_name, pg_terminate_backend(active_pid), pg_sleep(0.2) FROM (
SELECT * FROM pg_replication_slots WHERE slot_type = 'physical' AND slot_name = ANY ('{%s}')
AND wal_status = 'extended' ORDER BY restart_lsn LIMIT 1) AS oldest"""


def is_short_of_space(sockets: str, port: str, reserve_percent: int) -> bool:
    """Say whether a server runs on the port, and less than the reserve of its WAL disk is free."""
    with suppress(OSError):
        if data := find_data(sockets, int(port)):
            disk = os.statvfs(data / "pg_wal")
            return 100 * disk.f_bavail < reserve_percent * disk.f_blocks
    return False


def drop_oldest_slot(sockets: str, port: str, slots: str) -> None:
    """Drop the one of these comma-separated slots that keeps most WAL; a checkpoint then removes that WAL."""
    with closing(Session(sockets, int(port), "slot-guard")) as session:

        def execute(query: str) -> list[str] | None:
            is_sent = any(session.send(query) for _ in range(30))  # a busy server needs several calls to connect
            row = session.receive(QUERY_S) if is_sent else None
            if row is None:
                sys.stderr.write(
                    f"the WAL disk is nearly full, and a query on port {port} failed: see the server's log\n"
                )
            return row

        oldest = execute(RELEASE_OLDEST % slots)
        if oldest and execute(f"SELECT pg_drop_replication_slot('{oldest[0]}')"):
            sys.stderr.write(
                f"dropped the slot {oldest[0]} on port {port}: the WAL disk is nearly full [event: discarded]\n"
            )
            execute("CHECKPOINT")


def drop_leftovers(sockets: str, port: int, slots: str = "", *, has_failover_slots: bool) -> None:
    """Drop the replication slots that remain from the local server's earlier role or configuration; log failures.

    ``slots`` has the comma-separated names that are still wanted, and ``sockets`` is the socket directory.
    """
    try:
        if data := find_data(sockets, port):
            drop_former_slots(sockets, port, data)
            if not has_failover_slots:
                drop_unwanted_slots(sockets, port, data, STREAM_SLOT)
            drop_unwanted_slots(sockets, port, data, REPLICA_PREFIX, slots.split(","))
    except FileNotFoundError:  # a crashed server has left its lock file, and its data is being replaced
        return
    except (OSError, ValueError) as error:
        sys.stderr.write(f"cannot check the slots on port {port}: {error}\n")


def main() -> int:
    """Run slot-guard, which keeps replication slots from filling the WAL disk; return 1 when a thread has failed.

    Arguments: the reserve in percent, the socket directory, and PORT:SLOT,SLOT of each instance. An instance with
    failover slots has the file of its ``SyncSettings`` as a third field. An argument that is a path is the file
    of an instance's ``TimeoutSettings``, and a bare PORT is an instance whose subscriptions must wait for a standby.
    """
    reserve_percent, sockets, *arguments = sys.argv[1:]
    instances = [argument.split(":") for argument in arguments if ":" in argument]
    timeouts = [read_timeout_settings(Path(file).read_text("utf-8")) for file in arguments if file.startswith("/")]
    settings = [SyncSettings(**json.loads(Path(file).read_bytes())) for fields in instances for file in fields[2:]]
    threads = [Thread(target=SlotSync(sockets, copy).watch, daemon=True) for copy in settings]
    threads += [Thread(target=TimeoutKeeper(sockets, copy).watch, daemon=True) for copy in timeouts]
    guards = [SubscriptionGuard(sockets, int(port)) for port in arguments if port.isdigit()]
    threads += [Thread(target=guard.watch, daemon=True) for guard in guards]
    for thread in threads:
        thread.start()
    while all(thread.is_alive() for thread in threads):
        for port, slots, *file in instances:
            if is_short_of_space(sockets, port, int(reserve_percent)):
                drop_oldest_slot(sockets, port, slots)
            drop_leftovers(sockets, int(port), slots, has_failover_slots=bool(file))
        time.sleep(EVERY_S)
    return 1
