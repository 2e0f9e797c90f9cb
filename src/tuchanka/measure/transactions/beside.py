"""Transactions beside a measurement: their tables in the user's database, and the verdict on what they saw."""

import asyncio
import re
import time
from contextlib import closing
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from tuchanka.base.connections import CONFIGURED_PATH
from tuchanka.base.errors import MachineError
from tuchanka.measure.analysis.transactions.history import History
from tuchanka.measure.analysis.transactions.judge import Found
from tuchanka.measure.analysis.transactions.promise import judge, model_of
from tuchanka.measure.analysis.transactions.reading import read_history
from tuchanka.measure.analysis.transactions.story import example
from tuchanka.measure.client.connection import Deadline, Rows, Unreachable, connect
from tuchanka.measure.client.target import Target
from tuchanka.measure.events.kinds import TransactionsJudged
from tuchanka.measure.session.guest import LOCAL
from tuchanka.measure.transactions.clients import ANSWER_S, Clients, Record, Work
from tuchanka.measure.transactions.work import ISOLATIONS, Isolation, Table, Wanted

FILE = "transactions.jsonl"
KEEPS = ("on", "remote_apply")
"""The levels of ``synchronous_commit`` at which a standby has an acknowledged commit on disk."""
ABOUT = """\
SELECT current_setting('default_transaction_isolation'), current_setting('synchronous_standby_names'),
    current_setting('synchronous_commit'), (SELECT count(*) FROM pg_stat_replication)"""
UNREAD = "not checked, because the lists could not be read at the end"
DROP_S = 12
"""Longer than a transaction keeps its locks whose client was cut off."""


@dataclass(frozen=True, slots=True)
class Promise:
    """What a server promises to transactions, by its own settings; see ``judge``."""

    isolation: Isolation = "read committed"
    keeps_all: bool = False
    standbys_too: bool = False

    @classmethod
    def of(cls, default: str, names: str, commit: str, standbys: str) -> Promise:
        """Return it from the answer to ``ABOUT``. Where a commit waits for some standbys only, any may be late."""
        number = re.match(r"\s*(?:any|first)?\s*(\d+)\s*\(", names, re.IGNORECASE)
        awaited = int(number[1]) if number else 1
        return cls(
            next((level for level in ISOLATIONS if level == default), "read committed"),
            bool(names) and commit in KEEPS,
            bool(names) and commit == "remote_apply" and awaited >= int(standbys),
        )


async def ask(target: Target, statement: str, seconds: float = ANSWER_S) -> Rows:
    """Run a statement over a connection of its own: those of others may hang.

    Raises:
        MachineError: it failed, or no answer came.
    """
    try:
        with closing(await connect(target)) as connection:
            answer = await connection.ask(statement, Deadline(seconds))
    except Unreachable as error:
        raise MachineError(error.what, where=error.where, hint="test the connection string with psql") from None
    if answer.rows is None:
        raise MachineError(answer.error, where=target.place, hint="try the same account with psql")
    return answer.rows


def files(wanted: Wanted, path: Path) -> list[Path]:
    """Return where the history of each level is written."""
    if wanted.isolation != "all":
        return [path]
    return [path.with_stem(f"{path.stem}-{level.replace(' ', '-')}") for level in ISOLATIONS]


class Beside:
    """A run of transactions in a database. Each level has its own table, sessions and file, so none sees another.

    ``schema`` is one that is there, ``owner`` whose the tables are.
    """

    def __init__(self, work: Work, path: Path, schema: str, run: str, owner: str) -> None:
        self.work, self.paths, self.seed = work, files(work.wanted, path), int(run, 16)
        # What cleans up after beats takes these away, too.
        self.tables = [
            Table(work.wanted.kind, f"{schema}.beats_{run}_work{number or ''}", owner)
            for number in range(len(self.paths))
        ]
        self.names = ", ".join(table.name for table in self.tables)
        self.promise = Promise()
        self._stop = asyncio.Event()
        self._levels: list[Clients] = []
        self._tasks: list[asyncio.Task[None]] = []

    async def begin(self) -> None:
        """Make the tables, and set the sessions to work. Also where that fails, ``end`` has to follow."""
        (settings,) = await ask(self.work.target, ABOUT)
        self.promise = Promise.of(*(value or "" for value in settings))
        await ask(self.work.target, LOCAL + "; ".join(table.make for table in self.tables))
        wanted = self.work.wanted
        levels = ISOLATIONS if wanted.isolation == "all" else (wanted.isolation or self.promise.isolation,)
        for level, table, path in zip(levels, self.tables, self.paths, strict=True):
            self._levels.append(Clients(self.work, level, table, Record(path), self.seed))
            self._tasks.append(asyncio.create_task(self._work(self._levels[-1])))

    async def _work(self, clients: Clients) -> None:
        await clients.run(self._stop)
        await clients.read_lists()

    async def end(self, hurry: asyncio.Event | None = None) -> bool:
        """Let the sessions end, read what is left, and take the tables away; return whether they are gone.

        With ``hurry`` the sessions aren't waited for any more.
        """
        self._stop.set()
        hurried = asyncio.create_task((hurry or asyncio.Event()).wait())
        hurried.add_done_callback(lambda _: [task.cancel() for task in self._tasks])
        results = await asyncio.gather(*self._tasks, return_exceptions=True)
        hurried.cancel()
        gone = await self._remove()
        for clients in self._levels:
            clients.record.close()
        for result in results:
            if isinstance(result, Exception):
                raise result
        return gone

    async def _remove(self) -> bool:
        drop = f"{CONFIGURED_PATH}{LOCAL}SET LOCAL lock_timeout = '{DROP_S}s'; DROP TABLE IF EXISTS {self.names}"
        try:
            await ask(self.work.target, "; ".join([*(table.release for table in self.tables), drop]), DROP_S + 1)
        except MachineError:  # the service is away: who measures there next removes them
            return False
        return True

    def judge(self, trial: int, instance: str, *, keeps_all: bool | None = None) -> list[TransactionsJudged]:
        """Judge the transactions of each level; ``keeps_all`` is for who knows better than the server's settings."""
        promise = self.promise if keeps_all is None else replace(self.promise, keeps_all=keeps_all)
        return [verdict(clients, promise, trial, instance) for clients in self._levels]


def verdict(clients: Clients, promise: Promise, trial: int, instance: str) -> TransactionsJudged:
    """Judge what the sessions have recorded. Without the last reads, a lost commit can't be told from an anomaly."""
    record, level, keeps_all = clients.record, clients.isolation, promise.keeps_all
    model, count = model_of(level, keeps_all=keeps_all), record.outcomes.total()
    event = TransactionsJudged(
        time.monotonic(), trial, instance, record.path.name, level, model, keeps_all, count, 0, 0
    )
    if record.problem or not clients.read_all:
        return replace(event, problem=record.problem or UNREAD)
    done = judge(read_history(record.path), level, keeps_all=keeps_all, standbys_too=promise.standbys_too)
    return replace(
        event,
        lost=done.lost,
        misled=done.misled,
        anomalies=[_as_data(done.history, found) for found in done.found],
        problem="" if clients.lists.lengths else "not checked, because no write was acknowledged",
        on_standbys=done.standbys.reads,
        stale=done.standbys.stale,
        stale_s=round(done.standbys.stale_s, 3),
    )


def _as_data(history: History, found: Found) -> dict[str, object]:
    return {"name": found.name, "words": found.words, "times": found.times} | asdict(example(history, found.example))
