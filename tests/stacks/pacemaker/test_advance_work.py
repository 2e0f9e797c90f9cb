"""A switchover pads the last WAL segment before the shutdown, unless it would do so twice: real servers."""

import subprocess
from collections.abc import Iterator

import pytest

from tests.measure.heartbeat.server import Server, binaries, created
from tests.patience import HANGS_S
from tuchanka.node.postgres.psql import command
from tuchanka.stacks.pacemaker.operate.advance_work import FILL_SEGMENT, FINISH_WAL

PROGRAMS = binaries()
pytestmark = [pytest.mark.slow, pytest.mark.skipif(PROGRAMS is None, reason="needs PostgreSQL's programs")]
SEGMENT_HEADER_BYTES, MB = 40, 1 << 20
OFFSET = "select file_offset from pg_walfile_name_offset(pg_current_wal_insert_lsn());"
WRITE = "select pg_logical_emit_message(true, '', repeat('x', {}));\n"


@pytest.fixture
def server() -> Iterator[Server]:
    assert PROGRAMS is not None
    with created(PROGRAMS) as server:
        settings = ("archive_mode = on", "autovacuum = off", "wal_level = logical")
        server.sql(*(f"alter system set {setting}" for setting in settings))
        server.stop()
        server.start()
        yield server


def find_offset_after(server: Server, statements: str) -> int:
    """Run statements in a new segment, and return how full the segment is then."""
    argv = command(server.port, programs=str(server.programs), sockets=str(server.folder))
    script = f"select pg_switch_wal(); {WRITE.format(1)}{statements}{OFFSET}"
    output = subprocess.check_output(argv, input=script, text=True, timeout=HANGS_S, cwd="/", **server.account)
    return int(output.split()[-1])


def test_the_segment_is_finished_only_with_an_archive_and_without_other_writers(server: Server):
    assert find_offset_after(server, FINISH_WAL) == SEGMENT_HEADER_BYTES
    with_writer = FINISH_WAL.replace("checkpoint;", f"checkpoint;{WRITE.format(200)}")
    assert find_offset_after(server, with_writer) > SEGMENT_HEADER_BYTES
    server.sql("alter system set archive_mode = off")
    server.stop()
    server.start()
    assert find_offset_after(server, FINISH_WAL) > SEGMENT_HEADER_BYTES


def test_the_segment_is_filled_only_on_a_quiet_server_whose_slots_would_not_see_that(server: Server):
    assert find_offset_after(server, FILL_SEGMENT) > 15 * MB
    with_writer = FILL_SEGMENT.replace("select pg_sleep(0.5);", WRITE.format(MB))
    assert MB < find_offset_after(server, with_writer) < 2 * MB
    server.sql("select pg_create_logical_replication_slot('feed', 'pgoutput')", database="postgres")
    assert find_offset_after(server, FILL_SEGMENT) < MB
