"""psql for a test that plays the user: tuchanka's own, but with the server's search path."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from tuchanka.base.runner import Completed, Runner
from tuchanka.node.postgres import psql as own_psql
from tuchanka.postgres import session as own_session

RESET = "reset search_path; "


async def psql(machine: Runner, port: int, statements: str, **options: Any) -> Completed:
    return await own_psql.psql(machine, port, RESET + statements, **options)


@asynccontextmanager
async def session(machine: Runner, port: int, database: str = "postgres") -> AsyncIterator[own_session.Session]:
    async with own_session.session(machine, port, database) as opened:
        await opened.ask(RESET)
        yield opened
