"""A client that survives every fault; with a fault as its argument, it has the bug that the fault exposes."""

# ruff: noqa: T201

import itertools
import os
import sys
import time

import psycopg

BUG = sys.argv[1] if sys.argv[1:] else ""
PAUSES = itertools.cycle(map(float, os.environ.get("PAUSES", "0.05").split()))
TIMEOUTS = {"connect_timeout": 2, "keepalives_idle": 1, "keepalives_interval": 1, "tcp_user_timeout": 2000}
SCHEMA = "CREATE TABLE orders (id int PRIMARY KEY, previous int REFERENCES orders); INSERT INTO orders VALUES (0)"
PREVIOUS = "%(id)s - 1" if BUG == "lose-commits" else "(SELECT max(id) FROM orders)"
IDEMPOTENT = "" if BUG == "commit-unanswered" else "ON CONFLICT (id) DO UPDATE SET id = excluded.id"
INSERT = f"INSERT INTO orders VALUES (%(id)s, {PREVIOUS}) {IDEMPOTENT}"  # noqa: S608 - constants


def connect() -> psycopg.Connection:
    return psycopg.connect(os.environ["DATABASE_URL"], autocommit=True, **({} if BUG == "silent" else TIMEOUTS))


def main() -> None:
    connection, order = connect(), 1
    connection.execute(SCHEMA)
    while True:
        try:
            if connection.closed and BUG != "crash":
                connection = connect()
            connection.execute(INSERT, {"id": order})
            print("ok", order)
            order += 1
        except psycopg.Error as error:
            print("fail", str(error).splitlines()[0])
            if BUG == "switchover" and isinstance(error, psycopg.errors.AdminShutdown):
                raise
            if BUG != "read-only":
                connection.close()
        time.sleep(next(PAUSES))


if __name__ == "__main__":
    main()
