"""Commits an order every 100 ms, through failovers: python app.py, with DATABASE_URL set. Needs psycopg 3."""

import os
import time
import uuid

import psycopg

# A retry has to write, or it would not wait for a synchronous standby; DO NOTHING is not enough.
INSERT = "INSERT INTO orders (id) VALUES (%s) ON CONFLICT (id) DO UPDATE SET id = excluded.id"
RETRIED = (psycopg.OperationalError, psycopg.errors.ReadOnlySqlTransaction)
# None of these timeouts cancels a commit.
TIMEOUTS = {
    "connect_timeout": 3,
    "keepalives_idle": 5,
    "keepalives_interval": 2,
    "keepalives_count": 3,
    "tcp_user_timeout": 10000,
}

connection, order = None, uuid.uuid4()
while True:
    try:
        connection = connection or psycopg.connect(os.environ["DATABASE_URL"], autocommit=True, **TIMEOUTS)
        connection.execute(INSERT, [order])
        print("ok", order, flush=True)
        order = uuid.uuid4()
    except RETRIED as error:  # the order keeps its key, because an unanswered commit may have succeeded
        print("fail", str(error).partition("\n")[0], flush=True)
        if connection:
            connection.close()
        connection = None
    time.sleep(0.1)
