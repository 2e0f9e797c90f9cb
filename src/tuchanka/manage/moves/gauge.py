"""Bytes, total, rate and time left of a logical copy, from the sizes of the databases on both sides."""

import time
from collections.abc import Collection

from tuchanka.base.quoting import literal
from tuchanka.manage.moves.side import Side
from tuchanka.node.postgres.work_state import Measurement, make_state

EVERY_S = 3.0
SIZE = "select coalesce(sum(pg_database_size(oid)), 0) from pg_database where datname in ({names});\n"


class Gauge:
    """Measures a copy that takes longer than ``EVERY_S``. The total is an upper bound: bloat is not copied."""

    def __init__(self, publisher: Side, subscriber: Side, databases: Collection[str]) -> None:
        self._publisher, self._subscriber = publisher, subscriber
        self._question = SIZE.format(names=", ".join(map(literal, databases)) or "null")
        self._began = self._measured = time.monotonic()
        self._first: tuple[float, int] | None = None
        self._last: Measurement | None = None

    async def measure(self) -> Measurement | None:
        """Return the latest measurement; the servers are asked at most every ``EVERY_S``."""
        if time.monotonic() - self._measured < EVERY_S:
            return self._last
        total, done = await self._ask_size(self._publisher), await self._ask_size(self._subscriber)
        self._measured = now = time.monotonic()
        since, before = self._first = self._first or (now, done)
        rate = max(done - before, 0) / (now - since) if now > since else 0
        figures = {"done": min(done, total), "total": total, "rate": rate, "elapsed": now - self._began}
        fields = {name: f"{value:.0f}" for name, value in figures.items()}
        self._last = Measurement(make_state({"kind": "logical copy", "instance": self._publisher.name, **fields}))
        return self._last

    async def _ask_size(self, side: Side) -> int:
        return int(await side.psql_long(self._question, what="the measurement of the copy's size"))
