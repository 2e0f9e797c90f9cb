"""Consumes the heartbeat's rows from a failover slot during a trial, as change data capture would."""

import asyncio
import re
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.logical_slots import wait_for_slots
from tuchanka.measure.events.kinds import ChangesCaptured
from tuchanka.measure.ranges import to_ranges
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster
from tuchanka.trials.campaign.evidence import ask_primary

SLOT = "trial_consumer"
EVERY_S, READ_S = 1.0, 20.0
DROP = f"select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = '{SLOT}';\n"  # noqa: S608
CREATE = f"select pg_create_logical_replication_slot('{SLOT}', 'test_decoding', failover => true);\n"
# The slot advances only to a position whose rows have arrived, so that a lost answer loses no row. Asking for
# primaries on all nodes includes a primary that the cluster has given up.
READ = """
select not pg_is_in_recovery() as is_primary \\gset
\\if :is_primary
set statement_timeout = '15s';
select pg_replication_slot_advance(slot_name, '{confirmed}') is null from pg_replication_slots
 where slot_name = '{slot}' and confirmed_flush_lsn < '{confirmed}';
select pg_log_standby_snapshot() as snapshot, pg_current_wal_flush_lsn() as position \\gset
select data from pg_logical_slot_peek_changes('{slot}', :'position', null) where data ^@ 'table public.beat: INSERT';
\\echo position :position
\\endif
"""


class Consumer:
    """Collects the numbers of one heartbeat run."""

    def __init__(self, deployment: Deployment, instance: Instance, run: str) -> None:
        self._deployment, self._instance = deployment, instance
        self._beat = re.compile(rf"run\[text\]:'{re.escape(run)}' seq\[bigint\]:(\d+)")
        self._confirmed = "0/0"
        self.received: set[int] = set()

    async def execute(self, node: str, statements: str) -> str:
        """Run statements in the heartbeat's database, and return their output."""
        machine, port, paths = self._deployment.machine(node), self._instance.port, self._instance.paths
        done = await psql(
            machine, port, statements, database=paths.heartbeat, programs=paths.programs, timeout=READ_S
        )
        return done.stdout

    async def create_slot(self, node: str) -> str:
        """Replace the slot that an interrupted trial may have left, and return the node."""
        await self.execute(node, DROP + CREATE)
        return node

    async def drop_slot(self, node: str) -> None:
        """Drop the slot, which may have become invalid."""
        await self.execute(node, DROP)

    async def read(self, node: str) -> None:
        """If the node is a primary, decode the slot's new test rows, and add their numbers to ``received``."""
        output = await self.execute(node, READ.format(slot=SLOT, confirmed=self._confirmed))
        self.received.update(map(int, self._beat.findall(output)))
        if output:
            self._confirmed = output.split()[-1]

    async def follow(self, node: str) -> None:
        """Poll the logical slot on a node until the task is cancelled, ignoring connection failures and timeouts."""
        while True:
            with suppress(MachineError, DeadlineExceeded):  # the fault's doing; the last read reports what remains
                await self.read(node)
            await asyncio.sleep(EVERY_S)


@asynccontextmanager
async def capture_changes(
    deployment: Deployment,
    cluster: Cluster,
    instance: Instance,
    run: str,
    trial: int,
    add: Callable[[ChangesCaptured], None],
) -> AsyncIterator[None]:
    """Read the test writes of ``run`` from a logical failover slot during the block, as a CDC client would.

    Afterwards, ``add`` gets an event with the sequence numbers that have arrived, and the slot is dropped.

    Raises:
        DeploymentError: the standbys did not synchronize the slot.
    """
    consumer, problem = Consumer(deployment, instance, run), ""
    primary = await ask_primary(deployment, cluster, instance, consumer.create_slot, what="to create a slot on")
    readers = [asyncio.create_task(consumer.follow(node)) for node in instance.nodes]
    try:
        standbys = [node for node in instance.nodes if node != primary]
        for slot in await wait_for_slots(deployment, instance, primary, standbys, lambda _: None):
            if slot.name == SLOT and standbys:
                hint = "check slot-guard.service and the standbys' logs"
                raise DeploymentError(f"the slot {SLOT} {slot.says}", where=instance.name, hint=hint)
        yield
    finally:
        for reader in readers:
            reader.cancel()
        await asyncio.wait(readers)

    try:
        await ask_primary(deployment, cluster, instance, consumer.read, what="to read the slot on")
    except DeadlineExceeded as error:
        problem = str(error)
    ranges = [[first, last] for first, last in to_ranges(consumer.received)]
    add(ChangesCaptured(time.monotonic(), trial, instance.name, ranges, problem))
    await ask_primary(deployment, cluster, instance, consumer.drop_slot, what="to drop the slot on")
