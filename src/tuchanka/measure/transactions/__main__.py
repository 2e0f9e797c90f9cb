"""``python -m tuchanka.measure.transactions``: the work as a process of its own, in the lab's network."""

import asyncio
import uuid
from collections.abc import Callable

from tuchanka.measure.client.target import Target
from tuchanka.measure.events.kinds import Event
from tuchanka.measure.heartbeat.serve import serve
from tuchanka.measure.session import owner
from tuchanka.measure.session.guest import LOCAL
from tuchanka.measure.transactions.beside import Beside, ask
from tuchanka.measure.transactions.clients import Work
from tuchanka.measure.transactions.config import Config

SCHEMA = "tuchanka_workload"
REMOVE = f"{LOCAL}DROP SCHEMA IF EXISTS {SCHEMA} CASCADE"


async def work(config: Config, emit: Callable[[Event], None], stop: asyncio.Event) -> None:
    """Run the transaction workload until ``stop`` is set, drop its schema, and ``emit`` the isolation verdicts."""
    target, run = Target.of(config.target), uuid.uuid4().hex[:8]
    await ask(target, f"{REMOVE}; CREATE SCHEMA {SCHEMA}")  # a trial that was killed has left its tables
    todo = Work(config.work, target, tuple(map(Target.of, config.reads)))
    workload = Beside(todo, config.path, SCHEMA, run, owner.told(run))
    try:
        await workload.begin()
        await stop.wait()
    finally:
        if await workload.end():
            await ask(target, REMOVE)
    for verdict in workload.judge(config.trial, config.instance, keeps_all=config.keeps_all):
        emit(verdict)


if __name__ == "__main__":
    serve(work)
