"""Drops the slots that a copy no longer needs, which would keep WAL and hold back VACUUM on the primary."""

import json
import os
import sys
from collections.abc import Collection
from contextlib import closing, suppress
from pathlib import Path

from tuchanka.node.session import Session

WAS_PRIMARY = "tuchanka.was-primary"
"""A file in pg_replslot with the timeline on which this copy was the primary.

PostgreSQL ignores the file, and a base backup or pg_rewind removes it together with the slots.
"""
# Pacemaker starts every primary as a standby, which may even stream from another standby before its promotion. So
# only a newer timeline proves that another node has taken over.
SUCCESSOR = "pg_stat_wal_receiver where status = 'streaming' and received_tli > %d"
# A slot in use decodes on this standby, and a synchronized slot follows the new primary's slot.
DROP_LOGICAL = f"""
select (select string_agg(slot_name || pg_drop_replication_slot(slot_name)::text, ', ') from pg_replication_slots slot
  where slot_type = 'logical' and not active and not to_jsonb(slot) @> '{{"synced": true}}'
    and slot_name <> all ('{{%s}}'))
 from {SUCCESSOR}"""  # noqa: S608 - constants
DROP_PHYSICAL = """
select pg_drop_replication_slot(slot_name) from pg_replication_slots
 where slot_type = 'physical' and not active and slot_name = any ('{%s}')"""


def find_data(sockets: str, port: int) -> Path | None:
    """Return the data directory of the server that has the port, if there is such a server."""
    with suppress(FileNotFoundError, IndexError):
        return Path(os.fsdecode(Path(sockets, f".s.PGSQL.{port}.lock").read_bytes().splitlines()[1]))
    return None


def read_own_timeline(data: Path) -> int:
    """Return the timeline on which this copy was last the primary, or 0 if that is unknown."""
    with suppress(FileNotFoundError):
        return int((data / "pg_replslot" / WAS_PRIMARY).read_text(encoding="utf-8") or 0)
    return 0


def drop_former_slots(sockets: str, port: int, data: Path) -> None:
    """Drop a former primary's logical slots once it follows its successor; a primary is not queried."""
    mark = data / "pg_replslot" / WAS_PRIMARY
    if not (data / "standby.signal").exists():
        timeline = max((int(file.stem, 16) for file in data.glob(f"pg_wal/{'[0-9A-F]' * 8}.history")), default=1)
        if timeline != read_own_timeline(data):
            mark.touch(0o600)
            mark.write_text(str(timeline), encoding="utf-8")
        return
    if not mark.exists():
        return
    with closing(Session(sockets, port, "slot-guard")) as session:
        row = session.ask(DROP_LOGICAL % (",".join(_list_patroni_slots(data)), read_own_timeline(data)))
    if row:
        mark.unlink(missing_ok=True)
    if row and row[0]:
        sys.stderr.write(
            f"dropped the logical slots {row[0]} on port {port}: this server has become a standby "
            "[event: discarded]\n"
        )


def drop_unwanted_slots(sockets: str, port: int, data: Path, prefix: str, wanted: Collection[str] = ()) -> None:
    """Drop the physical slots with this prefix that the configuration no longer has."""
    found = (slot.name for slot in (data / "pg_replslot").iterdir())
    if names := [name for name in found if name.startswith(prefix) and name not in wanted]:
        with closing(Session(sockets, port, "slot-guard")) as session:
            session.ask(DROP_PHYSICAL % ",".join(names))


def _list_patroni_slots(data: Path) -> list[str]:
    """Return Patroni's permanent slots, which Patroni itself keeps on the standbys."""
    file = data / "patroni.dynamic.json"
    slots = json.loads(file.read_bytes()).get("slots") if file.exists() else None
    return [name for name in slots or () if name.replace("_", "").isalnum()]
