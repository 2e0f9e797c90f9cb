"""Does in advance what the shutdown and the promotion of a switchover would do while the clients wait.

Nothing depends on this work: the servers do whatever is left, so its failures are ignored.
"""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager, suppress
from typing import Any

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.instance_paths import FETCH
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.node.postgres.psql import psql
from tuchanka.services.proxy.service import is_pooled
from tuchanka.topology.instance import Instance

# A shutdown writes a checkpoint. With an archive, it then pads the last WAL segment, and sends all of that to the
# standby. Beside a checkpoint, this statement writes the padding as a message that no logical slot decodes, so that
# the disk and the link work at the same time. The rest of the segment is for page headers and the checkpoint.
FINISH_SEGMENT = """
set synchronous_commit = local;
select pg_logical_emit_message(true, 'tuchanka', repeat('0', (free * 0.99 - 65536)::int))
  from pg_size_bytes(current_setting('wal_segment_size')) as bytes,
       lateral (select bytes - (pg_current_wal_insert_lsn() - '0/0') % bytes) as segment (free)
 where free between 262144 and 67108864
   and not exists (select from pg_replication_slots where database = current_database());
"""

# A quiet primary sends that padding beforehand, as messages of 256 kB that no logical slot decodes. Each waits for a
# synchronous standby, so that other commits hardly wait. Space is left for the WAL of the next ten seconds. With a
# segment that is three quarters full, a checkpoint also creates the next segment, on both servers.
FILL_SEGMENT = """
select pg_current_wal_insert_lsn() as began \\gset
select pg_sleep(0.5);
select 'select pg_logical_emit_message(true, ''tuchanka'', repeat(''0'', 262144))'
  from pg_current_wal_insert_lsn() as now, pg_size_bytes(current_setting('wal_segment_size')) as bytes,
       generate_series(2, floor((bytes - (now - '0/0') % bytes - 20 * (now - :'began')) / 264000)::int)
 where not exists (select from pg_replication_slots where database = current_database()) \\gexec
"""

# Arguments: restore_command's program, the instance, its data directory, and a scratch file.
FETCH_NEXT_HISTORY = """
cd "$3"
timeline=$(ls pg_wal | grep -E '^[0-9A-F]{24}$' | tail -n 1 | cut -c 1-8)
"$1" "$2" "$(printf %08X.history $((0x$timeline + 1)))" "$4" || :
rm -f "$4"
"""


def _is_archived(deployment: Deployment, instance: Instance) -> bool:
    return deployment.topology.archive is not None and instance.archive


async def _try_statements(deployment: Deployment, instance: Instance, node: str, statements: str) -> None:
    """Run statements on a node's server, whose shutdown may end the session."""
    paths = instance.paths
    with suppress(MachineError, DeadlineExceeded):
        await psql(
            deployment.machine(node), instance.port, statements, programs=paths.programs, sockets=paths.sockets
        )


async def fill_segment(deployment: Deployment, instance: Instance, primary: str) -> None:
    """Write most of the padding with which the shutdown of an archiving primary would end its last WAL segment."""
    if _is_archived(deployment, instance):
        await _try_statements(deployment, instance, primary, FILL_SEGMENT)


async def ask_for_next_timeline(deployment: Deployment, instance: Instance, standby: str) -> None:
    """Have the standby ask the archive whether its next timeline is free; ``restore_command`` keeps the answer."""
    if not _is_archived(deployment, instance):
        return
    arguments = (FETCH, instance.name, instance.paths.data, f"{instance.paths.sockets}/{instance.name}.history-next")
    with suppress(MachineError, DeadlineExceeded):
        await deployment.machine(standby).run(["sh", "-ec", FETCH_NEXT_HISTORY, "fetch", *arguments], user="postgres")


async def finish_wal(deployment: Deployment, instance: Instance, primary: str) -> None:
    """Do the work of the primary's shutdown, if pooled clients are paused and so add no further work."""
    if is_pooled(instance):
        scripts = ["checkpoint;\n", FINISH_SEGMENT] if _is_archived(deployment, instance) else ["checkpoint;\n"]
        await together(*(_try_statements(deployment, instance, primary, script) for script in scripts))


@asynccontextmanager
async def do_meanwhile(work: Coroutine[Any, Any, None]) -> AsyncIterator[None]:
    """Do this work beside the block, which does not wait for its end."""
    task = asyncio.create_task(work)
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])
