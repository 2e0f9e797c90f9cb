"""A switchover with paused clients pads the last WAL segment before the shutdown, unless it would do so twice."""

import subprocess

import pytest

from tests.measure.heartbeat.server import binaries, created
from tests.patience import HANGS_S
from tuchanka.node.postgres.psql import command
from tuchanka.stacks.pacemaker.operate.advance_work import FINISH_WAL

PROGRAMS = binaries()
SEGMENT_HEADER_BYTES = 40
OFFSET = "select file_offset from pg_walfile_name_offset(pg_current_wal_insert_lsn());"
WRITE = "select pg_logical_emit_message(true, '', repeat('x', 200));\n"


@pytest.mark.slow
@pytest.mark.skipif(PROGRAMS is None, reason="needs PostgreSQL's programs, and the user postgres")
def test_the_segment_is_finished_only_with_an_archive_and_without_other_writers() -> None:
    def is_segment_empty_after(statements: str) -> bool:
        argv = command(server.port, programs=str(PROGRAMS), sockets=str(server.folder))
        script = WRITE + statements + OFFSET
        output = subprocess.check_output(argv, input=script, text=True, timeout=HANGS_S, cwd="/", **server.account)
        return int(output.split()[-1]) == SEGMENT_HEADER_BYTES

    assert PROGRAMS is not None
    with created(PROGRAMS) as server:
        assert not is_segment_empty_after(FINISH_WAL)
        server.sql("alter system set archive_mode = on", "alter system set autovacuum = off")
        server.stop()
        server.start()
        assert is_segment_empty_after(FINISH_WAL)
        assert not is_segment_empty_after(FINISH_WAL.replace("checkpoint;", f"checkpoint;{WRITE}"))
