"""Keeps a slot on every node, so that the WAL for an absent replica outlasts a failover.

The replica does not stream through these slots: a lost slot stops nothing, and none holds back VACUUM. Their bound
is ``max_slot_wal_keep_size``; without a bound, there are no slots. They are named ``replica_on_NAME``, and a node
drops them before its disk is full.
"""

from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.node.replica import files
from tuchanka.node.replica.remote import query_server, select_file
from tuchanka.node.restore.node_state import KeptInstance
from tuchanka.node.slots.rules import name_replica

MAINTAIN = """
select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = '{slot}'
 and (restart_lsn is null or wal_status = 'lost' or current_setting('max_slot_wal_keep_size') = '-1');
select pg_create_physical_replication_slot('{slot}', true) where current_setting('max_slot_wal_keep_size') <> '-1'
 and not exists (select from pg_replication_slots where slot_name = '{slot}');
select pg_replication_slot_advance(slot_name, '{received}') from pg_replication_slots where slot_name = '{slot}'
 and restart_lsn < '{received}';
select 'forced:' || {forced} """
ACCEPTED = """from pg_stat_replication
 where application_name = '{slot}' and flush_lsn is not null and state = 'streaming' and not pg_is_in_recovery()"""


async def is_streaming_confirmed(machine: Runner, kept: KeptInstance) -> bool:
    """Say whether a primary says that it streams to the copy."""
    query = "select true " + ACCEPTED.format(slot=name_replica(machine.name))
    return "t" in await together(*(query_server(machine, kept, address, query) for address in kept.others.values()))


async def advance_slots(machine: Runner, kept: KeptInstance, received: str) -> str | None:
    """Advance the slots on the nodes that answer; return the mark ``FORCED`` of a primary that the copy follows."""
    forced = select_file(f"'{files.FORCED}'")
    query = (MAINTAIN + ACCEPTED).format(slot=name_replica(machine.name), received=received, forced=forced)
    answers = await together(*(query_server(machine, kept, address, query) for address in kept.others.values()))
    return next((answer.rpartition("forced:")[2] for answer in answers if answer and "forced:" in answer), None)
