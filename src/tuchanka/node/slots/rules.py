"""Which standbys the consumers of failover slots wait for, and the settings that follow. Pure.

Source: PostgreSQL, "Logical Replication Failover", and src/backend/replication/logical/slotsync.c.
"""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass

STREAM_SLOT = "slot_sync_on_"
"""The prefix of the slots through which Pacemaker's standbys stream; Patroni has its own."""
REPLICA_PREFIX = "replica_on_"
SLOT_PARAMETERS = ("sync_replication_slots", "synchronized_standby_slots", "primary_slot_name")


@dataclass(frozen=True, slots=True)
class SyncSettings:
    """One copy of an instance with ``failover_slots``.

    ``standbys`` maps each other node to its physical slot. Consumers wait for at least ``required`` standbys, or with
    ``None`` for those that Patroni has made synchronous. postgresql.conf includes ``overrides``. Under Pacemaker
    the copy streams through ``own_slot``, and logs in with ``passfile``, which follows ``cluster_passfile``.
    """

    port: int
    standbys: Mapping[str, str]
    required: int | None
    overrides: str
    own_slot: str = ""
    passfile: str = ""
    cluster_passfile: str = ""


def choose_awaited(settings: SyncSettings, streaming: Collection[str], standby_names: str) -> set[str]:
    """Return the slots for ``synchronized_standby_slots``, given those that stream from this primary.

    PostgreSQL waits for every slot in that list. An absent standby is left out only while the others suffice for a
    safe failover: the primary may be the node that is cut off.
    """
    electable, required = set(settings.standbys.values()), settings.required
    if required is None:
        count = re.search(r"(\d+)\s*\(", standby_names)
        required = int(count[1]) if count else int(bool(standby_names))
        names = re.findall(r"[\w-]+", standby_names)
        electable = {slot for node, slot in settings.standbys.items() if node in names} or electable
    if len(electable.intersection(streaming)) >= required:
        return set(streaming)
    return electable.union(streaming)


def render_overrides(settings: SyncSettings, awaited: Collection[str], *, has_slot: bool = True) -> str:
    """Return the included file. A standby whose slot is missing on the primary streams without a slot."""
    text = f"synchronized_standby_slots = '{','.join(sorted(awaited))}'\n"
    if has_slot:
        text += "sync_replication_slots = on\n"
    if has_slot and settings.own_slot:
        text += f"primary_slot_name = '{settings.own_slot}'\n"
    return text


def name_stream_slot(machine: str, prefix: str = STREAM_SLOT) -> str:
    """Return the physical slot through which a machine streams."""
    return f"{prefix}{machine.replace('-', '_')}"[:63]


def name_replica(machine: str) -> str:
    """Return the application name of a replica's stream, which is also the name of its slots."""
    return name_stream_slot(machine, REPLICA_PREFIX)
