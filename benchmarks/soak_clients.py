"""The soak's stock clients, which read and cancel commits on both nodes, as the owner of a declared database."""

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from tuchanka.cluster.deployment.model import Lab
from tuchanka.node.postgres.psql import psql
from tuchanka.trials.campaign.evidence import ask_primary

PROGRAM = Path(__file__).parents[1] / "tests/real/impatient.py"
DATABASE, OWNER, PASSWORD = "orders", "client", "client"
CANCEL_S = 1
CREATE = f"set role {OWNER}; create table public.impatient (id bigint primary key);"


@dataclass
class StockClients:
    """``log`` has the output of ``PROGRAM``."""

    lab: Lab
    log: Path

    def list_ids(self, *kinds: str) -> list[str]:
        rows = (line.split() for line in self.log.read_text(encoding="utf-8").split("\n")[:-1])
        return [number for kind, _, number in rows if kind in kinds]

    async def query(self, statements: str) -> str:
        (cluster,) = self.lab.topology.clusters
        (instance,) = cluster.instances

        async def ask(primary: str) -> str:
            return (await psql(self.lab.machine(primary), instance.port, statements, database=DATABASE)).stdout

        return await ask_primary(self.lab, cluster, instance, ask, what="for the stock clients")

    async def count_lost(self) -> int:
        """Count the commits that have succeeded, also with a warning, and that the primary lacks."""
        succeeded = {*self.list_ids("committed", "warned")}
        return len(succeeded.difference((await self.query("table public.impatient;")).split()))


@asynccontextmanager
async def run_stock_clients(lab: Lab, log: Path) -> AsyncIterator[StockClients]:
    clients, addresses = StockClients(lab, log), (str(node.address) for node in lab.topology.clusters[0].nodes)
    await clients.query(CREATE)
    command = ["env", f"PGDATABASE={DATABASE}", sys.executable, "-I", str(PROGRAM), str(CANCEL_S), *addresses]
    with log.open("a", encoding="utf-8") as output:
        process = await asyncio.create_subprocess_exec(
            *lab.inside(command), stdin=asyncio.subprocess.PIPE, stdout=output
        )
    try:
        yield clients
    finally:
        await process.communicate(b"")
