"""The Python clients of the table: ``pools.py LIBRARY default|tuned``, with DATABASE_URL set.

Each attempt inserts one order in the way that the library's manual shows, and is not retried.
"""

import asyncio
import itertools
import os
import sys
import time
from collections.abc import Callable
from urllib.parse import urlsplit

LIBRARY, SETTINGS = sys.argv[1:]
NAME, TUNED, URL = f"{LIBRARY} {SETTINGS}", SETTINGS == "tuned", os.environ["DATABASE_URL"]
TIMEOUTS = {
    "connect_timeout": 3,
    "keepalives_idle": 5,
    "keepalives_interval": 2,
    "keepalives_count": 3,
    "tcp_user_timeout": 10000,
}
LIBPQ = TIMEOUTS if TUNED else {}
INSERT = "INSERT INTO orders VALUES (%s, %s)"
READ_ONLY = "25006"
PAUSE_S = 0.2


def repeat(insert: Callable[[int], object], errors: tuple[type[Exception], ...]) -> None:
    for number in itertools.count():
        try:
            insert(number)
            print("ok", flush=True)
        except errors as error:
            print("fail", " ".join(repr(error).split()), flush=True)
        time.sleep(PAUSE_S)


def use_psycopg_pool() -> None:
    import psycopg
    from psycopg_pool import ConnectionPool

    pool = ConnectionPool(URL, kwargs=LIBPQ, open=True)

    def insert(number: int) -> None:
        with pool.connection() as connection:
            try:
                connection.execute(INSERT, (NAME, number))
            except psycopg.errors.ReadOnlySqlTransaction:
                if TUNED:
                    connection.close()
                raise

    repeat(insert, (psycopg.Error,))


def use_sqlalchemy() -> None:
    import sqlalchemy

    engine = sqlalchemy.create_engine(URL.replace("postgresql:", "postgresql+psycopg:", 1), connect_args=LIBPQ)

    def discard_read_only(context: sqlalchemy.engine.ExceptionContext) -> None:
        if getattr(context.original_exception, "sqlstate", None) == READ_ONLY:
            context.is_disconnect = True

    if TUNED:
        sqlalchemy.event.listen(engine, "handle_error", discard_read_only)

    def insert(number: int) -> None:
        with engine.begin() as connection:
            connection.exec_driver_sql(INSERT, (NAME, number))

    repeat(insert, (sqlalchemy.exc.SQLAlchemyError,))


def use_django() -> None:
    import django
    from django import db
    from django.conf import settings
    from django.core import signals

    url = urlsplit(URL)
    place = {"HOST": url.hostname, "PORT": url.port, "NAME": url.path[1:]}
    account = {"USER": url.username, "PASSWORD": url.password}
    database = {"ENGINE": "django.db.backends.postgresql", "OPTIONS": LIBPQ, **place, **account}
    settings.configure(DATABASES={"default": database})
    django.setup()

    def insert(number: int) -> None:
        signals.request_started.send(None)
        try:
            with db.connection.cursor() as cursor:
                cursor.execute(INSERT, (NAME, number))
        finally:
            signals.request_finished.send(None)

    repeat(insert, (db.Error,))


def use_asyncpg() -> None:
    import asyncpg

    runner = asyncio.Runner()

    async def open_pool() -> asyncpg.Pool:
        return await asyncpg.create_pool(URL, **({"timeout": 3, "command_timeout": 10} if TUNED else {}))

    pool = runner.run(open_pool())

    async def insert(number: int) -> None:
        await asyncio.sleep(0)  # as in a server, the loop first handles what has arrived since the last attempt
        async with pool.acquire() as connection:
            try:
                await connection.execute("INSERT INTO orders VALUES ($1, $2)", NAME, number)
            except (TimeoutError, asyncpg.ReadOnlySQLTransactionError):
                if TUNED:
                    connection.terminate()
                    await pool.expire_connections()
                raise

    errors = (OSError, asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError)
    repeat(lambda number: runner.run(insert(number)), errors)


{"psycopg_pool": use_psycopg_pool, "SQLAlchemy": use_sqlalchemy, "Django": use_django, "asyncpg": use_asyncpg}[
    LIBRARY
]()
