"""A switchover ends the WAL clients that would keep the primary from stopping, and nobody else."""

import os
import subprocess
import time
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import binaries, created
from tests.patience import HANGS_S
from tuchanka.stacks.pacemaker.operate.switchover import END_STUCK

PROGRAMS = binaries()


@pytest.mark.slow
@pytest.mark.skipif(PROGRAMS is None, reason="needs PostgreSQL's programs, and the user postgres")
def test_only_a_wal_client_that_lags_is_ended():
    assert isinstance(PROGRAMS, Path)
    with created(PROGRAMS) as server:
        target = server.folder / "wal"
        target.mkdir()
        if server.account:
            os.chown(target, server.account["user"], server.account["group"])
        command = [
            PROGRAMS / "pg_receivewal",
            "-D",
            target,
            "-h",
            server.folder,
            "-p",
            str(server.port),
            "-U",
            "postgres",
        ]
        backup = subprocess.Popen(
            command, env={**os.environ, "PGAPPNAME": "backup"}, stderr=subprocess.DEVNULL, **server.account
        )
        try:
            end = time.monotonic() + HANGS_S
            while not server.sql("select from pg_stat_replication where write_lsn is not null"):
                assert time.monotonic() < end
                time.sleep(0.05)
            # The session that asks would be the first to go.
            (found,) = server.sql(END_STUCK.format(nodes="a,b", position="FFFFFFFF/0"))
            assert "backup" in found
        finally:
            backup.terminate()
            backup.wait(timeout=HANGS_S)
