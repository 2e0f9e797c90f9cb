"""A loop that writes ten times a second and has nothing in common with ``tuchanka measure``, to hold that against.

``loop.py CONNINFO`` prints a line once it writes, and at the end of its input what it saw, as JSON: its outages, each
from when the first write was due that failed or took over a second until one was answered again, in seconds of the
monotonic clock; and when each of the acknowledged rows was due that are gone.
"""

import contextlib
import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg

RATE, LATE_S, LAST_S = 10.0, 1.0, 3.0
# So many may wait for an answer; each holds a connection.
MOST = 40
# Where an answer takes longer than a beat, several connections are needed from the start.
FIRST = 5
INSERT = "INSERT INTO independent_loop VALUES (%s)"
Connection = psycopg.Connection[tuple[int]]


class Loop:
    """Each write has a thread, and a connection that is free, or a new one."""

    def __init__(self, conninfo: str) -> None:
        self.conninfo = conninfo
        self.idle: list[Connection] = []
        self.lock = threading.Lock()
        self.answered: dict[int, float] = {}

    def connect(self) -> Connection:
        return psycopg.connect(self.conninfo, connect_timeout=10, autocommit=True, prepare_threshold=None)

    def create(self, connection: Connection) -> None:
        with contextlib.suppress(psycopg.Error):  # two may do it at the same time
            connection.execute("CREATE TABLE IF NOT EXISTS independent_loop (number int)")

    def beat(self, number: int) -> None:
        try:
            with self.lock:
                free = self.idle.pop() if self.idle else None
            connection = free or self.connect()
            connection.execute(INSERT, (number,))
        except psycopg.errors.UndefinedTable:  # a failover lost that, too
            self.create(connection)
            return
        except psycopg.Error:
            if free:  # as pools do: the others lead to the same server
                with self.lock:
                    self.idle.clear()
            return
        self.answered[number] = time.monotonic()
        with self.lock:
            self.idle.append(connection)

    def outages(self, dues: dict[int, float]) -> list[tuple[float, float | None]]:
        """Return each outage: since when, until when (None: it isn't over)."""
        found: list[tuple[float, float | None]] = []
        since = None
        for number, due in dues.items():
            answered = self.answered.get(number, float("inf"))
            if answered - due < LATE_S:
                if since is not None:
                    found.append((since, min(t for later, t in self.answered.items() if dues[later] >= since)))
                since = None
            elif since is None:
                since = due
        return found if since is None else [*found, (since, None)]


def main() -> None:
    loop, ended = Loop(sys.argv[1]), threading.Event()
    with ThreadPoolExecutor(FIRST) as threads:
        loop.idle += threads.map(lambda _: loop.connect(), range(FIRST))
    loop.create(loop.idle[0])

    def wait() -> None:
        sys.stdin.read()
        ended.set()

    threading.Thread(target=wait, daemon=True).start()
    begin, dues = time.monotonic(), dict[int, float]()
    while not ended.wait(max(0.0, begin + len(dues) / RATE - time.monotonic())):
        number = len(dues)
        dues[number] = begin + number / RATE
        if threading.active_count() < MOST:
            threading.Thread(target=loop.beat, args=(number,), daemon=True).start()
        if number == 0:
            print("writes", flush=True)
    time.sleep(LAST_S)
    acknowledged = dict(loop.answered)
    with loop.connect() as connection:
        there = {row[0] for row in connection.execute("SELECT number FROM independent_loop")}
    print(
        json.dumps({"outages": loop.outages(dues), "lost": [dues[one] for one in acknowledged.keys() - there]}),
        flush=True,
    )
    os._exit(0)  # threads of writes that will never be answered


if __name__ == "__main__":
    main()
