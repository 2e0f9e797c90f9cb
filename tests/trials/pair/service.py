"""A service whose requests survive every fault; the argument names what it does beside them."""

# ruff: noqa: T201

import os
import sys
import threading
import time
from contextlib import suppress

import psycopg

LEAD = "LISTEN jobs; SELECT pg_advisory_lock(-7), pg_advisory_lock(1, -2)"
background = psycopg.connect(autocommit=True)


def hang() -> None:
    background.execute("SELECT pg_sleep(600)")


def forget() -> None:
    background.execute(LEAD)


def restore() -> None:
    while True:
        with suppress(psycopg.Error), psycopg.connect(autocommit=True) as leader:
            leader.execute(LEAD)
            next(leader.notifies())
        time.sleep(3)


def listen() -> None:
    while True:
        with suppress(psycopg.Error), psycopg.connect(autocommit=True) as listener:
            listener.execute("LISTEN jobs")
            next(listener.notifies())
        time.sleep(0.2)


def listen_and_write() -> None:
    """Handle only the error of a standby, once connected."""
    background.execute("CREATE TABLE orders (id int)")
    while True:
        with suppress(psycopg.errors.ReadOnlySqlTransaction), psycopg.connect(autocommit=True) as writer:
            writer.execute("LISTEN orders")
            while True:
                writer.execute("INSERT INTO orders VALUES (1)")
                time.sleep(0.05)
        time.sleep(0.2)


def listen_in_both_ways() -> None:
    threading.Thread(target=listen, daemon=True).start()
    listen_and_write()


def die_late() -> None:
    with suppress(psycopg.Error):
        hang()
    time.sleep(10)
    os._exit(7)


def read_replica() -> None:
    replica = psycopg.connect(os.environ["DATABASE_REPLICA_URL"], autocommit=True)
    background.execute("CREATE TABLE orders (id serial)")
    while True:
        order = background.execute("INSERT INTO orders DEFAULT VALUES RETURNING id").fetchone()
        time.sleep(3)
        if not replica.execute("SELECT FROM orders WHERE id = %s", order).rowcount:
            print("fail the order is missing")


threading.Thread(target=globals()[sys.argv[1]], daemon=True).start()
while True:
    try:
        with psycopg.connect(
            connect_timeout=2, keepalives_idle=1, keepalives_interval=1, tcp_user_timeout=1000
        ) as request:
            request.execute("SELECT 1")
        print("ok")
    except psycopg.Error as error:
        print("fail", error)
    time.sleep(0.2)
