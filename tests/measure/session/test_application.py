"""``measure`` with the user's program as a client, on a real primary and standby."""

import shlex
import sys
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import PASSWORD, USER, binaries
from tests.measure.session.replicated import SECONDS, Measurement, conninfo, pair

PROGRAMS = binaries()
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(PROGRAMS is None, reason="needs PostgreSQL's server programs and a user to run them"),
]
# Like a pool whose ping succeeds on a read-only server, it never gives up its connection.
CLIENT = """
import os, time, psycopg
connection = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)
while True:
    try:
        connection.execute("INSERT INTO orders DEFAULT VALUES")
        print("ok")
    except psycopg.Error as error:
        print("fail", error)
    time.sleep(0.1)
"""


def test_an_application_that_stays_on_the_old_primary_fails_the_drill(tmp_path: Path):
    assert PROGRAMS
    with pair(PROGRAMS) as (primary, standby):
        grants = f"GRANT CREATE ON DATABASE postgres TO {USER}", f"GRANT INSERT ON orders TO {USER}"
        primary.sql("CREATE TABLE orders ()", *grants, database="postgres")
        client = shlex.join([sys.executable, "-c", CLIENT])
        node = f"b={conninfo(standby, more=f'password={PASSWORD}')}"
        options = ("--client", client, "--run", "API_TOKEN=hush true", "--max-outage", "1s", "--node", node)
        with Measurement(tmp_path, conninfo(primary, standby), *options) as measurement:
            measurement.until("round 1 of 1")  # the command has no effect of its own, as if it acted later
            read_only = "ALTER SYSTEM SET default_transaction_read_only = on"
            primary.sql(read_only, "SELECT pg_reload_conf()", database="postgres")
            standby.promote()
            assert measurement.process.wait(SECONDS) == 1, measurement.printed
    for words in ("application never", "read-only transaction", "25006", "MISSED"):
        assert words in " ".join(measurement.printed.split())
    (started,) = measurement.events("run-started")
    assert {"--node", "--run", "--client", "--max-outage"} <= set(shlex.split(started["command"]))
    assert {probe["timeline"] for probe in measurement.events("role-probe") if probe["role"] == "primary"} == {2}
    written = [file.read_text() for file in measurement.out.rglob("*.*")]
    assert not [text for text in written if PASSWORD in text or "hush" in text]
