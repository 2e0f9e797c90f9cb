"""A database that has one of everything, and a client that writes into each of its tables."""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from tuchanka.base.files import File
from tuchanka.base.runner import Completed
from tuchanka.base.waiting import wait_until

HERE = Path(__file__).parent
USER, PASSWORD = "app", "secret"
MAKE = f"create role {USER} login password '{PASSWORD}';\ncreate database shop owner {USER};\n"
SCHEMA = (HERE / "schema.sql").read_text()
ROUND = (HERE / "client.sql").read_bytes()
# What a client hears in the cut: it is ended, or not let in yet.
IN_THE_CUT = re.compile(
    "terminating connection|too many connections for database|server closed the connection|connection to server"
    '|database "shop" does not exist|is not currently accepting'
)


def extension(versions: Sequence[int]) -> dict[str, File]:
    """The files of an extension that fills its tables, for servers of these versions."""
    return {
        f"/usr/share/postgresql/{version}/extension/{file.name}": File(file.read_text())
        for version in versions
        for file in HERE.glob("reference*")
    }


class Client:
    """It writes wherever the database is open, round after round, and keeps what was refused.

    ``run`` runs a command with an input where the servers can be reached; ``places`` are their addresses and ports.
    """

    def __init__(
        self, run: Callable[[list[str], bytes], Awaitable[Completed]], places: Sequence[tuple[str, int]]
    ) -> None:
        self.run = run
        self.places = places
        self.begun = 0
        self.over = False
        self.acknowledged = set[int]()
        self.refused = set[str]()

    async def write(self) -> None:
        while not self.over:
            for address, port in self.places:
                self.begun += 1
                whom = f"host={address} port={port} dbname=shop user={USER} password={PASSWORD} connect_timeout=5"
                done = await self.run(["psql", "-XAtq", "-v", f"n={self.begun}", "-d", whom, "-f-"], ROUND)
                told = [one for one in done.stderr.splitlines() if "ERROR: " in one or "FATAL: " in one]
                self.refused |= {one for one in told if not IN_THE_CUT.search(one)}
                if "done" in done.stdout:
                    self.acknowledged.add(self.begun)
            await asyncio.sleep(0.01)

    async def goes_on(self, rounds: int = 2) -> None:
        """Wait until it has come so much further."""
        end = len(self.acknowledged) + rounds

        async def come() -> bool:
            return len(self.acknowledged) >= end

        await wait_until(come, deadline_s=300, what="rounds of the client")


@asynccontextmanager
async def writing(
    run: Callable[[list[str], bytes], Awaitable[Completed]], places: Sequence[tuple[str, int]]
) -> AsyncIterator[Client]:
    """Let a client write until the end; it has to come through a round first."""
    made = Client(run, places)
    work = asyncio.create_task(made.write())
    try:
        await made.goes_on(1)
        yield made
    finally:
        # In the middle of a round the server would go on with it.
        made.over = True
        await work
