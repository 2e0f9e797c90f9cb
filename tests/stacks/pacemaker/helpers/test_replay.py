"""The resource agent with WAL that a real standby has received, but not replayed."""

import os
import signal
from collections.abc import Iterator

import pytest

from tests.patience import until
from tests.stacks.pacemaker.helpers.trio import Trio, needs_trio, start_trio

pytestmark = [pytest.mark.slow, needs_trio]
SEGMENT = 1 << 20


@pytest.fixture
def trio() -> Iterator[Trio]:
    with start_trio() as trio:
        trio.configure_agent("COPIES_db=1:a,2:b,3:c")
        assert trio.change(stop="c") == {}
        trio.sql("b", "alter system set synchronous_standby_names = 'a'", "select pg_reload_conf()")
        trio.sql("a", "create table confirmed (n int)")
        yield trio


def read_lsn(trio: Trio, node: str, expression: str) -> int:
    ((lsn,),) = trio.sql(node, f"select ({expression} - '0/0')::bigint")
    assert isinstance(lsn, int)
    return lsn


def confirm_without_replay(trio: Trio) -> int:
    """Lose the primary after a commit that b has not replayed; return the LSN of a record before that commit."""
    trio.sql("b", "select pg_wal_replay_pause()")
    trio.sql("a", "select pg_logical_emit_message(true, '', repeat('x', 2000000))", "select pg_switch_wal()")
    record = read_lsn(trio, "a", "pg_current_wal_insert_lsn()")
    trio.sql("a", "insert into confirmed select generate_series(1, 1000)")
    end = read_lsn(trio, "a", "pg_current_wal_flush_lsn()")
    until(lambda: read_lsn(trio, "b", "pg_last_wal_receive_lsn()") >= end, "the WAL")
    trio.crash("a")
    return record


def fail_over(trio: Trio) -> dict[str, int]:
    return trio.change(fenced="a", demote="a", stop="a", promote="b")


def test_a_paused_replay_is_completed(trio: Trio):
    confirm_without_replay(trio)
    assert fail_over(trio) == {}
    assert trio.sql("b", "select count(*) from confirmed") == [(1000,)]


@pytest.mark.parametrize("offset", [2, 20], ids=["length", "checksum"])
def test_damage_before_a_confirmed_commit_prevents_the_promotion(trio: Trio, offset: int):
    segment, position = divmod(confirm_without_replay(trio) + offset, SEGMENT)
    file = trio.servers["b"].data / f"pg_wal/00000002{segment:016X}"
    content = bytearray(file.read_bytes())
    content[position] ^= 0x7F
    file.write_bytes(content)
    assert fail_over(trio) == {"promote b": 1}, trio.sql("b", "select count(*) from confirmed")
    assert trio.change(stop="b", start="b", promote="b") == {"promote b": 1}
    assert ("WAL is damaged" in trio.read_reason("b"), trio.read_scores()["b"]) == (True, -1)


def test_half_a_record_is_no_damage(trio: Trio):
    """With 64 kB of WAL buffers, the primary flushes only the full segments of a large record."""
    ((writer,),) = trio.sql("a", "select pid from pg_stat_activity where backend_type = 'walwriter'")
    os.kill(writer, signal.SIGSTOP)
    try:
        end = read_lsn(trio, "a", "pg_logical_emit_message(false, '', repeat('x', 3500000))")
        until(lambda: read_lsn(trio, "b", "pg_last_wal_receive_lsn()") >= end - 2 * SEGMENT, "the WAL")
    finally:
        os.kill(writer, signal.SIGQUIT)
        os.kill(trio.read_postmaster("a"), signal.SIGQUIT)
        os.kill(writer, signal.SIGCONT)
    trio.crash("a")
    assert fail_over(trio) == {}


def test_a_slot_keeps_a_checkpoint_that_is_within_max_wal_size(trio: Trio):
    def maintain_slots() -> None:
        stamp = trio.home / "a/run/db.slots"
        stamp.unlink(missing_ok=True)
        assert trio.monitor("a") == 8

    slot = "(select coalesce(min(restart_lsn), '0/0') from pg_replication_slots)"
    trio.configure_agent("SLOTS_db=a:127.0.0.1,b:127.0.0.2")
    trio.sql("a", "alter system set max_slot_wal_keep_size = '16MB'", "select pg_reload_conf()")
    until(lambda: trio.sql("a", "show max_slot_wal_keep_size") == [("16MB",)])
    maintain_slots()
    until(lambda: read_lsn(trio, "a", slot), "the slot")
    trio.sql("a", "checkpoint", "select pg_logical_emit_message(true, '', repeat('x', 8000000))")
    redo = "(pg_control_checkpoint()).redo_lsn"
    trio.wait_for_standbys("a", "b")

    def has_advanced() -> bool:
        maintain_slots()
        return read_lsn(trio, "a", slot) >= read_lsn(trio, "a", redo)

    until(has_advanced, "the slot's advance")
    assert read_lsn(trio, "a", slot) == read_lsn(trio, "a", redo)
