"""A worker with transactions and a pool of ten slots; the argument names its bug."""

# ruff: noqa: T201

import itertools
import sys
import time

import psycopg

BUG = sys.argv[1]
connection, slots = psycopg.connect(), 10
connection.execute("CREATE TABLE orders (id int, paid bool)")
connection.commit()
for order in itertools.count():
    time.sleep(0.05)
    if not slots:
        print("fail the pool is empty")
        continue
    step = "insert"
    try:
        if connection.closed:
            connection = psycopg.connect()
        connection.execute("INSERT INTO orders VALUES (%s)", [order])
        step = "update"
        connection.execute("UPDATE orders SET paid = true WHERE id = %s", [order])
        step = "commit"
        connection.commit()
        print("ok", order)
    except psycopg.Error as error:
        if f"exit-at-{step}" == BUG:
            raise
        slots -= f"leak-at-{step}" == BUG
        print("fail", error)
        connection.close()
