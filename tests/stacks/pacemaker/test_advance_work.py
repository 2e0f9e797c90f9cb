"""A switchover fills the last WAL segment before the shutdown, and begins no further segment: real servers."""

import subprocess
from collections.abc import Iterator

import pytest

from tests.measure.heartbeat.server import Server, binaries, created
from tests.patience import HANGS_S
from tuchanka.node.postgres.psql import command
from tuchanka.stacks.pacemaker.operate.advance_work import FILL_SEGMENT, FINISH_SEGMENT

PROGRAMS = binaries()
pytestmark = [pytest.mark.slow, pytest.mark.skipif(PROGRAMS is None, reason="needs PostgreSQL's programs")]
MB = 1 << 20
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


def test_the_segment_is_finished_once_and_only_if_no_slot_would_see_that(server: Server):
    for written in (0, 8 * MB, 15 * MB):
        statements = f"{WRITE.format(written)}{FINISH_SEGMENT}{FINISH_SEGMENT}checkpoint;"
        assert find_offset_after(server, statements) > 15.7 * MB
    server.sql("select pg_create_logical_replication_slot('feed', 'pgoutput')", database="postgres")
    assert find_offset_after(server, FINISH_SEGMENT) < MB


def test_the_segment_is_filled_only_on_a_quiet_server_whose_slots_would_not_see_that(server: Server):
    assert find_offset_after(server, FILL_SEGMENT) > 15 * MB
    with_writer = FILL_SEGMENT.replace("select pg_sleep(0.5);", WRITE.format(MB))
    assert MB < find_offset_after(server, with_writer) < 2 * MB
    server.sql("select pg_create_logical_replication_slot('feed', 'pgoutput')", database="postgres")
    assert find_offset_after(server, FILL_SEGMENT) < MB
