"""Runs a measurement of any PostgreSQL service: the work of ``measure``. It needs no deployment."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

from tuchanka.measure.client.identity import About
from tuchanka.measure.session import words
from tuchanka.measure.session.rounds import Rounds
from tuchanka.measure.session.session import Session
from tuchanka.measure.transactions.beside import FILE as FILE_OF_WORK
from tuchanka.measure.transactions.beside import Beside
from tuchanka.measure.transactions.clients import Work

DROP_S = 2.0


async def record_session(
    session: Session, rounds: Rounds, about: About, work: Work | None = None, folder: Path | None = None
) -> None:
    """Measure until the session ends, and leave nothing in the database; ``folder`` gets the history of ``work``."""
    options = session.options
    if options.note:
        session.screen.say(options.note)
    if not options.read_only:
        await session.visit.make(about.user)
        table = session.visit.table
        session.screen.say(words.measures(options.rate, table.name, about, own=table.own))
    clearing = asyncio.create_task(_drop_leftovers(session))
    try:
        async with _run_workload(session, work, folder):
            working = asyncio.create_task(rounds.run()) if options.command else None
            try:
                await session.measure(about)
            finally:
                session.stop.set()
                if working:
                    await working
    finally:
        clearing.cancel()
        await _clean_up(session, rounds)
    for line in words.summary(
        session.commits,
        session.over,
        session.reads,
        still_away=session.outages.since is not None,
        counted=session.counted,
        wrote=not options.read_only,
    ):
        session.screen.say(line)
    if not (options.reconnect or options.read_only or options.application or session.over or session.outages.since):
        session.screen.say(words.STANDING)


async def measure_around(session: Session, action: Callable[[], Awaitable[object]]) -> BaseException | None:
    """Measure with ``action`` as the session's command. Return the action's error after the table is dropped."""
    failures: list[BaseException] = []

    async def call_action(_: str) -> None:
        try:
            await action()
        except asyncio.CancelledError:
            raise
        except BaseException as error:  # noqa: BLE001 - the caller raises it, outside the event loop if need be
            failures.append(error)
            session.stop.set()

    await record_session(session, Rounds(session, call_action), await session.visit.open())
    return next(iter(failures), None)


async def _clean_up(session: Session, rounds: Rounds) -> None:
    """Count the commits once more, drop the table, and run ``--heal`` if it is still due."""
    if not session.trials.number:  # the transactions could not begin, so nothing was measured
        await session.visit.leave(DROP_S)
        await session.visit.close()
        return
    gone = await session.finish()
    await rounds.take_back()
    if not gone:
        session.screen.say(words.still_there(session.visit.table, session.options.target.shown))


@asynccontextmanager
async def _run_workload(session: Session, work: Work | None, folder: Path | None) -> AsyncIterator[None]:
    """Run the workload's transactions inside the block, if there is a workload, and report their anomalies."""
    if work is None or folder is None:
        yield
        return
    run, visit = session.options.run, session.visit
    beside = Beside(work, folder / FILE_OF_WORK, visit.table.schema, run, visit.table.owner)
    try:
        await beside.begin()
        yield
        session.screen.show("checking the workload's transactions for anomalies")
    finally:
        if not await beside.end(session.hurry):
            session.screen.say(words.work_still_there(beside.names, session.options.target.shown))
        for found in beside.judge(session.trials.number, session.options.name):
            session.judged(found)


async def _drop_leftovers(session: Session) -> None:
    """Drop the tables that killed measurements from this host have left."""
    removed, _ = await session.visit.clear() if not session.options.read_only else ([], [])
    for name in removed:
        session.screen.say(f"{name}: left by a measurement that was killed, and removed now")
