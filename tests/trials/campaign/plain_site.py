"""A primary and its standby on plain servers, as the site of a load with habits."""

import asyncio
import contextlib
import os
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.measure.heartbeat.server import USER, binaries, created
from tests.measure.heartbeat.server import Server as PlainServer
from tests.patience import HANGS_S
from tests.ports import reserve_port
from tuchanka.base.runner import Completed
from tuchanka.measure.events.habits import AmcheckRun, InvariantChecked
from tuchanka.measure.load import schema
from tuchanka.measure.load.config import Load
from tuchanka.measure.load.habits import Habit
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.trials.campaign.habit_servers import LoadSite, Publisher, Server
from tuchanka.trials.campaign.habits import HabitRunner

PROGRAMS = Path(os.environ["PG_PROGRAMS"]) if "PG_PROGRAMS" in os.environ else binaries()
NEEDS_SERVERS = pytest.mark.skipif(os.geteuid() != 0 or not PROGRAMS, reason="needs root and PostgreSQL")
SETTINGS = "wal_level = logical\nmax_prepared_transactions = 5\nhot_standby_feedback = on\nshared_buffers = 16MB\n"
TABLE_BYTES = 1 << 20


@dataclass
class PlainSite:
    site: LoadSite
    servers: dict[str, PlainServer]

    async def set_up(self, habits: Sequence[Habit], hold_s: int = 0) -> HabitRunner:
        server = self.site.servers["pg1"]
        await server.ask(schema.create(Load(1), USER), timeout=HANGS_S)
        await server.ask(schema.tables(USER), schema.DATABASE, HANGS_S)
        runner = HabitRunner(self.site, habits, TABLE_BYTES, hold_s)
        try:
            await runner.set_up("pg1")
        except BaseException:
            await runner.close()
            raise
        return runner


def list_findings(events: Sequence[InvariantChecked | AmcheckRun]) -> dict[str, list[str]]:
    """Return whatever is not in order, by habit or by node."""
    found = {}
    for event in events:
        if isinstance(event, InvariantChecked):
            found[event.habit] = [*event.violations, *event.problems, *["lost"] * event.lost]
        else:
            found[event.node] = [*event.corruptions, *filter(None, [event.problem])]
    return {name: lines for name, lines in found.items() if lines}


@contextlib.contextmanager
def plain_site() -> Iterator[PlainSite]:
    assert PROGRAMS
    with created(PROGRAMS) as primary:
        with (primary.data / "postgresql.conf").open("a") as conf:
            conf.write(SETTINGS + "allow_in_place_tablespaces = on\n")
        primary.stop()
        primary.start()
        folder = primary.folder / "standby"
        folder.mkdir()
        standby = PlainServer(folder, PROGRAMS)
        copy = ["-h", primary.folder, "-p", str(primary.port), "-D", standby.data, "-R", "-N", "-c", "fast"]
        subprocess.run([PROGRAMS / "pg_basebackup", *copy], check=True, cwd="/", timeout=HANGS_S, **primary.account)
        outside = Server(ThisMachine("witness"), reserve_port(), str(PROGRAMS), str(folder / "publisher"))
        plain = {"pg1": primary, "pg2": standby}
        servers = {
            node: Server(SharedHost(node), server.port, str(PROGRAMS), str(server.folder))
            for node, server in plain.items()
        }
        publisher = Publisher(outside, "127.0.0.1", ("127.0.0.1",))
        try:
            standby.start()
            # Two servers on one host can't share a tablespace's directory, so each has it in its data directory.
            yield PlainSite(LoadSite("shop", servers, USER, "", publisher), plain)
        finally:
            asyncio.run(publisher.control("remove"))
            standby.stop()


@dataclass(frozen=True)
class SharedHost(ThisMachine):
    """Skips the commands that would make the tablespace's directory, whose name is empty here."""

    async def run(self, argv: Sequence[str], **options: Any) -> Completed:
        return await ThisMachine.run(self, argv if argv[-1] else ["true"], **options)
