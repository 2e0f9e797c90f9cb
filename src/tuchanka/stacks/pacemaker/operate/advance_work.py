"""Does in advance what the shutdown and the promotion of a switchover would do while the clients wait.

Nothing depends on this work: the servers do whatever is left, so its failures are ignored.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.instance_paths import FETCH
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.node.postgres.psql import psql
from tuchanka.services.proxy.service import is_pooled
from tuchanka.topology.instance import Instance

# A shutdown writes a checkpoint. With an archive, it also pads the last WAL segment, and sends all of that to the
# standby. Both are done by then if nothing is written after these statements. So the segment is left alone if the
# checkpoint's own records, of about 250 bytes, were not the only WAL: it would be padded twice.
FINISH_WAL = """
select pg_current_wal_insert_lsn() as began \\gset
checkpoint;
select pg_switch_wal()
 where current_setting('archive_mode') <> 'off' and pg_current_wal_insert_lsn() - :'began' < 400;
"""

# Arguments: restore_command's program, the instance, its data directory, and a scratch file.
FETCH_NEXT_HISTORY = """
cd "$3"
timeline=$(ls pg_wal | grep -E '^[0-9A-F]{24}$' | tail -n 1 | cut -c 1-8)
"$1" "$2" "$(printf %08X.history $((0x$timeline + 1)))" "$4" || :
rm -f "$4"
"""


async def ask_for_next_timeline(deployment: Deployment, instance: Instance, standby: str) -> None:
    """Have the standby ask the archive whether its next timeline is free; ``restore_command`` remembers the answer."""
    if deployment.topology.archive is None or not instance.archive:
        return
    arguments = (FETCH, instance.name, instance.paths.data, f"{instance.paths.sockets}/{instance.name}.history-next")
    with suppress(MachineError, DeadlineExceeded):
        await deployment.machine(standby).run(["sh", "-ec", FETCH_NEXT_HISTORY, "fetch", *arguments], user="postgres")


@asynccontextmanager
async def finish_wal(deployment: Deployment, instance: Instance, primary: str) -> AsyncIterator[None]:
    """If the clients are paused, do the work of the primary's shutdown while Pacemaker prepares that in the block."""
    if not is_pooled(instance):
        yield
        return

    async def finish() -> None:
        paths = instance.paths
        with suppress(MachineError, DeadlineExceeded):  # the shutdown may end the session, and does what is left
            await psql(
                deployment.machine(primary), instance.port, FINISH_WAL, programs=paths.programs, sockets=paths.sockets
            )

    finishing = asyncio.create_task(finish())
    try:
        yield
    finally:
        finishing.cancel()
        await asyncio.wait([finishing])
