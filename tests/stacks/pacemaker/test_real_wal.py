"""The end of a crashed server's WAL, as the real pg_waldump shows it."""

import asyncio
from dataclasses import replace

import pytest

from tests.measure.heartbeat.server import binaries, created
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.wal import common_redo
from tuchanka.node.postgres.written import written_after
from tuchanka.node.restore.copy_facts import read_copy, render_script, scan_back_to_fork, scan_wal
from tuchanka.node.restore.facts import PrimarySeen

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not binaries(), reason="needs PostgreSQL")]

POSITION = "select pg_current_wal_insert_lsn()::text"
MESSAGE = "select pg_logical_emit_message(true, '', repeat('x', {} << 20))"


def test_wal_that_ends_with_a_full_segment_has_a_last_record_and_its_commits():
    with created(binaries()) as server:
        ((before,),) = server.sql("checkpoint", POSITION)
        ((committed,),) = server.sql(MESSAGE.format(1), "create table last ()", POSITION)
        ((unwritten,),) = server.sql(MESSAGE.format(40), "select pg_walfile_name(pg_current_wal_lsn())")
        server.crash()
        for file in server.data.glob("pg_wal/0*"):  # as if the crash had come in the middle of the large record
            if file.name >= unwritten:
                file.unlink()
        paths = InstancePaths(17, "shop", found={"data": str(server.data), "programs": str(server.programs)})
        machine = ThisMachine("pg1")
        copy = read_copy(asyncio.run(machine.run(["sh", "-c", render_script(paths)])).stdout, where="pg1")
        log = asyncio.run(scan_wal(machine, paths, copy))
        tail = asyncio.run(written_after(machine, paths, 1, before, stopped=False, since=""))
    assert abs(lsn(log.last or "0/0") - lsn(committed)) < 8192
    assert (log.is_unread, tail.cut, tail.commits) == (False, False, 2)


def test_wal_before_the_last_checkpoint_is_read_only_for_a_fork_in_it():
    with created(binaries()) as server:
        ((fork,),) = server.sql("select pg_create_physical_replication_slot('peer', true)", "checkpoint", POSITION)
        server.sql(MESSAGE.format(40), "checkpoint")
        server.crash()
        paths = InstancePaths(17, "shop", found={"data": str(server.data), "programs": str(server.programs)})
        machine = ThisMachine("pg1")
        copy = read_copy(asyncio.run(machine.run(["sh", "-c", render_script(paths)])).stdout, where="pg1")
        copy = replace(copy, log=asyncio.run(scan_wal(machine, paths, copy)))
        early, late = (
            asyncio.run(scan_back_to_fork(machine, paths, copy, PrimarySeen(2, "9/0", {1: left}, "", ())))
            for left in (fork, "8/0")
        )
    assert (len(copy.log.checkpoints), lsn(copy.log.first), late) == (1, 0x1000028, copy)
    assert common_redo(early.log, lsn(fork), 0)
