"""A client that exits with status 0 at the first strike, however fast the host is.

``finish`` places one more order first. ``quit`` does not. Nor does ``count``, which also ends in a second run,
like a client with a fixed number of attempts.
"""

# ruff: noqa: T201

import sys
import time
from pathlib import Path

import psycopg

MODE = sys.argv[1]
if MODE == "count" and Path("has-run").exists():
    psycopg.connect().execute("TABLE orders")
    sys.exit()
Path("has-run").touch()
connection, sessions = None, 0
while sessions < 3:
    time.sleep(0.1)
    try:
        is_new = connection is None
        connection = connection or psycopg.connect(autocommit=True)
        connection.execute("INSERT INTO orders VALUES (1)")
        sessions += is_new
        print("ok")
    except psycopg.Error as error:
        print("fail", error)
        connection = None
        if sessions == 2 and MODE != "finish":
            break
