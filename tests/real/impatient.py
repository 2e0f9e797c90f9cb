"""Stock clients that read and write on each node's own address: ``impatient.py CANCEL_S ADDRESS...``.

Writers cancel each commit after that time, unless it is 0. Each line of the output is ``committed ADDRESS ID``,
``warned ADDRESS ID`` for a success with a warning, ``read ADDRESS ID``, or ``stale ADDRESS ID`` for a primary that
lacks a row which was committed before the request. The end of the standard input ends the program.
"""

import itertools
import os
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress

import psycopg

LOGIN = "user=client password=client connect_timeout=2 tcp_user_timeout=10000 keepalives_idle=2 keepalives_interval=1"
INSERT = "insert into impatient values ({}) on conflict do nothing"
IDS, LATEST = itertools.count(time.time_ns() // 1000), [0]
Connection = psycopg.Connection[tuple[bool, ...]]


def report(kind: str, number: int) -> None:
    os.write(1, f"{kind} {threading.current_thread().name} {number}\n".encode())


def write(connection: Connection, statement: str, number: int) -> None:
    notices: list[object] = []
    connection.add_notice_handler(notices.append)
    connection.execute(statement.encode())
    connection.remove_notice_handler(notices.append)
    report("warned" if notices else "committed", number)
    if not notices:
        LATEST[0] = number


def cancel(connection: Connection) -> None:
    with suppress(psycopg.Error):
        connection.cancel_safe(timeout=2)


def write_and_cancel(connection: Connection, seconds: float) -> None:
    timer, number = threading.Timer(seconds or 3600, cancel, [connection]), next(IDS)
    timer.start()
    try:
        write(connection, INSERT.format(number), number)
    finally:
        timer.cancel()


def write_in_procedure(connection: Connection, seconds: float) -> None:
    number = next(IDS)
    connection.execute(f"set statement_timeout = {round(1000 * seconds)}".encode())
    write(connection, f"do $$ begin {INSERT.format(number)}; commit; end $$", number)


def write_and_retry(connection: Connection, seconds: float) -> None:
    """Give the first attempt up like asyncio's timeout, and repeat the statement in another session."""
    number = next(IDS)
    with psycopg.connect(f"host={connection.info.host} {LOGIN}", autocommit=True) as first:
        first.pgconn.send_query(INSERT.format(number).encode())
        first.pgconn.flush()
        time.sleep(seconds)
        cancel(first)
        first.close()
    write(connection, INSERT.format(number), number)


def read(connection: Connection, _seconds: float) -> None:
    number = LATEST[0]
    question = "select pg_is_in_recovery(), exists (select from impatient where id = %s)"
    for is_standby, has_row in connection.execute(question, [number]):
        if number and not is_standby:
            report("read" if has_row else "stale", number)


def repeat(job: Callable[[Connection, float], None], address: str, seconds: float) -> None:
    while True:
        with suppress(psycopg.Error), psycopg.connect(f"host={address} {LOGIN}", autocommit=True) as connection:
            while True:
                if connection.info.parameter_status("in_hot_standby") != "on":
                    job(connection, seconds)
                else:
                    connection.execute("select")
                time.sleep(0.1)
        time.sleep(0.2)


if __name__ == "__main__":
    os.environ.setdefault("PGDATABASE", "postgres")
    cancel_s = float(sys.argv[1])
    jobs = (read, write_and_cancel, *((write_in_procedure, write_and_retry) if cancel_s else ()))
    for job, address in itertools.product(jobs, sys.argv[2:]):
        threading.Thread(target=repeat, args=(job, address, cancel_s), name=address.split()[0], daemon=True).start()
    sys.stdin.read()
    os._exit(0)
