"""A former primary becomes a true copy of its successor, or is rejected: real servers, by each stack's own code."""

import asyncio
import os
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from tests.copies import Copy, compare_standby
from tests.measure.heartbeat.server import Server
from tests.patience import until
from tests.stacks.pacemaker.test_real_rejoin import SETTINGS, Copies, copies, run_without_unit  # noqa: F401 - fixture
from tuchanka.base.errors import CommandFailed, RestoreRefused
from tuchanka.base.runner import ENVIRONMENT
from tuchanka.node.guard import rebuild
from tuchanka.node.guard.settings import NOT_REWOUND
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres import base_backup, copy_checks, discarded_wal, pages
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.copy_checks import WalLost
from tuchanka.node.postgres.recover import make_standby
from tuchanka.node.postgres.streaming import STREAMS
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.wal import SEGMENT_BYTES, Segment, segment_name
from tuchanka.node.postgres.work_state import ignore_note
from tuchanka.node.restore.copy_facts import inspect_candidate
from tuchanka.node.restore.facts import CopySeen, NodeSeen, Room
from tuchanka.node.restore.plan import check_copy, make_plan

pytestmark = pytest.mark.slow

TUNING = "max_prepared_transactions = 5\nshared_buffers = 1MB\n"
"""With so few buffers, changed pages reach the disk without a checkpoint."""
BATCH = "update accounts set balance = 0"
FLUSH_WAL = "select pg_current_xact_id()"
STACKS = pytest.mark.parametrize("stack", ["pacemaker", "patroni"])


class Failover:
    """``old`` runs as a primary, and ``new`` has its WAL up to ``fork``. ``journal`` has what was logged."""

    def __init__(self, copies: Copies, journal: Path) -> None:  # noqa: F811 - no fixture
        self.copies, self.old, self.new, self.journal = copies, copies.old, copies.new, journal
        self.paths = copies.kept.paths
        (self.old.data / "postgresql.conf").write_text(SETTINGS)
        (self.old.data / "postgresql.auto.conf").write_text(TUNING)
        self.old.start()
        rows = "select id, 100 as balance, repeat('x', 200) as note from generate_series(1, 20000) as id"
        self.old.sql(f"create table accounts as {rows}", "vacuum freeze accounts", "create database shop")
        self.old.sql("checkpoint", FLUSH_WAL)
        self.fork = self.read_position()
        shutil.rmtree(self.new.data)
        subprocess.run(["cp", "-aT", self.old.data, self.new.data], check=True)
        (self.new.data / "postmaster.pid").unlink()

    def read_position(self) -> int:
        return lsn(self.old.sql("select pg_current_wal_insert_lsn()::text")[0][0])

    def crash(self, *statements: str) -> int:
        """Return the LSN at which the statements have begun."""
        self.old.sql("insert into orders default values")
        position = self.read_position()
        self.old.sql(*statements, FLUSH_WAL)
        self.old.stop()
        self.copies.promote()
        return position

    def overwrite_wal(self, position: int, content: bytes) -> None:
        name = segment_name(Segment(1, position // SEGMENT_BYTES))
        with (self.old.data / "pg_wal" / name).open("r+b") as file:
            file.seek(position % SEGMENT_BYTES)
            file.write(content)

    def cut_wal(self, position: int) -> None:
        self.overwrite_wal(position, bytes(-position % SEGMENT_BYTES))
        for file in (self.old.data / "pg_wal").glob("00000001*"):
            if file.name > segment_name(Segment(1, position // SEGMENT_BYTES)):
                file.unlink()

    def recover_alone(self) -> None:
        """Do what Patroni does to a crashed primary before it rewinds."""
        assert self.run_copy_check("start") == 0
        options = "--single", "-D", self.old.data, "--archive_mode=on", "--archive_command=false", "template1"
        command = [self.old.programs / "postgres", *options]
        subprocess.run(command, input=b"", capture_output=True, check=True, cwd="/", **self.old.account)
        (self.old.data / "postgresql.conf").unlink()  # the configuration is outside the data directory

    def run_copy_check(self, verb: str, *arguments: str) -> int:
        """Run Patroni's program as the servers' owner, who may be unable to read this checkout."""
        if not (child := os.fork()):
            status = 99
            try:
                if self.old.account:
                    os.setgid(self.old.account["group"])
                    os.setuid(self.old.account["user"])
                os.chdir("/")
                rebuild.InstancePaths = lambda *_, **__: self.paths
                sys.argv = ["copy-check", verb, "a", "shop", "0", "", "", *(arguments or ["guard"])]
                status = rebuild.main()
            finally:
                os.write(2, f"{sys.exception() or ''}".encode())
                os._exit(status)
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

    def run_rewind(self) -> int:
        source = f"host={self.new.folder} port={self.new.port} user=replicator dbname=postgres"
        return self.run_copy_check("rewind", "-D", str(self.old.data), "--source-server", source)

    def fail_pg_rewind(self, script: str) -> None:
        """Replace pg_rewind by a script, which fails unless it runs the real program."""
        program, real = self.copies.programs / "pg_rewind", self.old.programs / "pg_rewind"
        program.unlink()
        program.write_text(f'#!/bin/sh\n[ "$1" != --version ] || exec {real} --version\n{script}\nexit 1\n')
        program.chmod(0o755)

    def rejoin(self, stack: str) -> bool:
        """Say whether the old primary has kept its data, like the stack but with --force."""
        if stack == "patroni":
            self.recover_alone()
            status = self.run_rewind()
            assert status in {0, NOT_REWOUND}
            return not status
        restorer = self.copies.restorer
        for step in make_plan([self.copies.inspect()], NodeSeen("a"), force=True):
            if step.action in {"rewind", "restart"}:
                try:
                    asyncio.run(restorer.do_step(step, ignore_note))
                except WalLost:
                    restorer.has_later_pages.add("shop")
                    return self.rejoin(stack)
                return True
        return False

    def follow(self) -> None:
        self.new.sql(FLUSH_WAL)
        self.copies.start_standby()
        until(lambda: self.old.sql(f"select {STREAMS}")[0][0], "the stream")
        asyncio.run(compare_standby(describe(self.new), describe(self.old)))

    def switch_back(self) -> None:
        self.new.stop()
        self.old.sql("select pg_promote()")


def describe(server: Server) -> Copy:
    return Copy(ThisMachine("a"), server.port, str(server.programs), str(server.folder))


@pytest.fixture
def failover(copies: Copies, monkeypatch: pytest.MonkeyPatch) -> Failover:  # noqa: F811 - fixture
    journal, logger = copies.old.folder / "journal", copies.programs / "logger"
    journal.touch()
    journal.chmod(0o666)
    logger.write_text(f'#!/bin/sh\necho "$*" >> {journal}\n')
    logger.chmod(0o755)
    monkeypatch.setenv("PATH", f"{copies.programs}:{os.environ['PATH']}")
    monkeypatch.setitem(ENVIRONMENT, "PATH", f"{copies.programs}:{ENVIRONMENT['PATH']}")
    monkeypatch.setattr(rebuild, "FLUSH", "")
    return Failover(copies, journal)


@STACKS
def test_intact_wal_is_rewound_with_a_dropped_database_and_later_prepared_transactions(
    failover: Failover, stack: str
):
    failover.crash(BATCH, "drop database shop")
    prepare = "begin", "insert into orders default values", "prepare transaction 'pay'"
    failover.new.sql(FLUSH_WAL, FLUSH_WAL, *prepare, "checkpoint")
    assert failover.rejoin(stack)
    failover.follow()
    failover.switch_back()
    assert failover.old.sql("commit prepared 'pay'", "select count(*) from orders") == [(2,)]
    assert failover.old.sql("select 1", database="shop")
    assert not [*failover.old.folder.glob(f"data{pages.LIST}*")]


@STACKS
@pytest.mark.parametrize("damage", ["flipped bit", "long hole", "lost tail", "lost from the fork", "lost before it"])
def test_a_copy_with_damaged_wal_is_rejected_and_kept(failover: Failover, stack: str, damage: str):
    position = failover.crash(BATCH)
    if damage == "flipped bit":
        failover.overwrite_wal(position + 20, b"\1\2")
    elif damage == "long hole":
        failover.overwrite_wal(position, bytes(2 << 20))
    else:
        cuts = {"lost tail": position, "lost from the fork": failover.fork, "lost before it": failover.fork - 16}
        failover.cut_wal(cuts[damage])
    assert not failover.rejoin(stack)
    if stack == "patroni":
        assert "[event: copy-damaged]" in failover.journal.read_text()
        # The WAL switch of Patroni's crash recovery passes the lost tail, so only the rewound pages show that loss.
        is_kept = Path(failover.paths.old, "global/pg_control").exists()
        assert (failover.old.data.exists(), is_kept or damage.startswith("lost")) == (False, True)
        subprocess.run(["cp", "-aT", failover.new.data, failover.old.data], check=True)
        assert (failover.run_copy_check("copied"), Path(failover.paths.old).exists()) == (0, False)
        return
    seen = failover.copies.inspect()
    (step,) = (step for step in make_plan([seen], NodeSeen("a"), force=True) if step.action == "base-backup")
    assert (bool(step.damage), "old data is kept" in step.text) == (True, True)
    with pytest.raises(RestoreRefused, match="only copy"):
        check_copy(replace(seen, copy=replace(seen.copy, marks=Marks(sole=True))), force=False)


def test_a_copy_whose_fork_pg_rewind_cannot_read_is_reported_and_kept(failover: Failover):
    """This depends on where Patroni's crash recovery has put its records, so a script gives pg_rewind's answer."""
    failover.crash(BATCH)
    error = "could not find previous WAL record at 0/22F0250: record with incorrect prev-link 0/2DE0000 at 0/22F0250"
    failover.fail_pg_rewind(f"echo 'pg_rewind: error: {error}' >&2")
    assert not failover.rejoin("patroni")
    assert "[event: copy-damaged]" in failover.journal.read_text()
    assert Path(failover.paths.old, "global/pg_control").exists()


def test_patroni_saves_the_commits_that_its_rewind_discards(failover: Failover):
    failover.crash("select pg_logical_emit_message(true, 'lost', 'the only copy')")
    assert failover.rejoin("patroni")
    (saved,) = Path(discarded_wal.SAVED).glob("*/1-*")
    assert any(b"the only copy" in segment.read_bytes() for segment in saved.iterdir())
    assert str(saved) in failover.journal.read_text()


def test_patroni_sets_data_aside_that_pg_rewind_refuses(failover: Failover):
    failover.crash(BATCH)
    failover.fail_pg_rewind("")
    assert not failover.rejoin("patroni")
    assert (failover.old.data.exists(), Path(failover.paths.old, "global/pg_control").exists()) == (False, True)


def test_patroni_keeps_the_data_for_another_rewind_if_the_primary_is_lost(failover: Failover):
    failover.crash(BATCH)
    failover.fail_pg_rewind(
        f"{failover.new.programs}/pg_ctl stop -D {failover.new.data} --no-wait\n"
        f"while {failover.new.programs}/pg_isready -h {failover.new.folder} -p {failover.new.port}; do :; done"
    )
    assert not failover.rejoin("patroni")
    assert failover.run_rewind() == NOT_REWOUND
    assert (failover.old.data / "global/pg_control").exists()


def test_patronis_rewind_gets_a_missing_segment_from_the_archive(failover: Failover, monkeypatch: pytest.MonkeyPatch):
    failover.crash(BATCH)
    segment = failover.old.data / "pg_wal" / segment_name(Segment(1, 0))
    error = f'pg_rewind: error: could not open file "{segment}": No such file or directory'
    real = failover.old.programs / "pg_rewind"
    failover.fail_pg_rewind(f"[ ! -e {segment} ] || exec {real} \"$@\"\necho '{error}' >&2")
    monkeypatch.setattr(rebuild, "make_fetch_command", lambda _: ["sh", "-c", 'touch "$1"'])
    assert failover.rejoin("patroni")


@pytest.mark.parametrize("obstacle", ["can't be saved", "is in the way", "no space", "tablespace locations"])
def test_patroni_is_stopped_before_data_is_lost(failover: Failover, monkeypatch: pytest.MonkeyPatch, obstacle: str):
    failover.crash(BATCH)
    failover.recover_alone()
    failover.fail_pg_rewind("")
    if obstacle == "can't be saved":
        monkeypatch.setattr(discarded_wal, "SPACE", "echo 1 100000 4096 1 1")
    elif obstacle == "is in the way":
        Path(failover.paths.old).mkdir()
    elif obstacle == "no space":
        monkeypatch.setattr(Room, "too_small_for_both", True)
    else:
        (failover.old.data / "pg_tblspc/16400").mkdir()
    assert failover.run_rewind() == 1
    assert (failover.old.data / "global/pg_control").exists()
    assert obstacle in failover.journal.read_text().partition("Patroni is stopped")[2]


@STACKS
def test_a_rewind_that_keeps_a_changed_page_is_never_started(failover: Failover, stack: str):
    file = failover.old.data / failover.old.sql("select pg_relation_filepath('accounts')")[0][0]
    failover.crash(BATCH)
    real, fake = failover.old.programs / "pg_rewind", failover.copies.programs / "pg_rewind"
    fake.unlink()
    keeps_pages = f'cp {file} {failover.old.folder}/kept; {real} "$@" && cp {failover.old.folder}/kept {file}'
    fake.write_text(f'#!/bin/sh\n[ "$1" != --version ] || exec {real} "$1"\n{keeps_pages}\n')
    fake.chmod(0o755)
    if stack == "patroni":
        assert (failover.rejoin(stack), failover.old.data.exists()) == (False, False)
    else:
        with pytest.raises(CommandFailed, match="has kept"):
            failover.rejoin(stack)
        assert failover.copies.inspect().copy.half_rewound
    assert "pg_rewind has kept" in failover.journal.read_text()


@pytest.mark.parametrize(
    "is_read_late", [False, pytest.param(True, marks=pytest.mark.long)], ids=["read first", "read last"]
)
@pytest.mark.parametrize("is_lost", [False, True], ids=["intact WAL", "lost WAL"])
def test_a_routine_rewind_is_checked_while_it_runs(
    failover: Failover, monkeypatch: pytest.MonkeyPatch, is_lost: bool, is_read_late: bool
):
    delay = "time.sleep(0 if deadline < math.inf else 5)" if is_read_late else "pass"
    program = copy_checks.PAGES.replace("AHEAD_S = 0.5", "AHEAD_S = 0").replace("2 << 20, 4", "8192, 64")
    monkeypatch.setattr(
        copy_checks, "PAGES", program.replace("    late, highest,", f"    {delay}\n    late, highest,")
    )
    describe_fork = CopySeen.describe_fork
    monkeypatch.setattr(CopySeen, "describe_fork", lambda *facts: describe_fork(*facts)._replace(is_routine=1))
    position = failover.crash("select from accounts where id < 10000 for update", "select count(*) from accounts")
    failover.new.sql("update accounts set balance = 1 where id % 5000 = 0", "checkpoint")
    if is_lost:
        failover.cut_wal(position)
        with pytest.raises(CommandFailed, match="has kept"):
            failover.rejoin("pacemaker")
        assert failover.copies.inspect().copy.half_rewound
    else:
        assert failover.rejoin("pacemaker")
        failover.follow()
    assert "passed the step 'follow'" in failover.journal.read_text()


def test_a_copy_whose_last_shared_segment_is_truncated_takes_a_new_copy(failover: Failover):
    failover.old.sql("select pg_switch_wal()")
    segment = segment_name(Segment(1, failover.fork // SEGMENT_BYTES))
    shutil.copyfile(failover.old.data / "pg_wal" / segment, failover.new.data / "pg_wal" / segment)
    failover.crash(BATCH)
    os.truncate(failover.old.data / "pg_wal" / segment, failover.fork % SEGMENT_BYTES - 1)
    actions = [step.action for step in make_plan([failover.copies.inspect()], NodeSeen("a"), force=True)]
    assert ("base-backup" in actions, "rewind" in actions) == (True, False)


def test_rows_that_lost_wal_has_truncated_come_back(failover: Failover):
    file = failover.old.data / failover.old.sql("select pg_relation_filepath('accounts')")[0][0]
    failover.crash()
    file.write_bytes(bytes(16 * 8192))  # truncated and extended again; no new page has reached the disk
    assert failover.rejoin("pacemaker")
    failover.follow()


@STACKS
def test_the_unlogged_data_of_a_stopped_primary_is_not_kept(failover: Failover, stack: str):
    failover.old.sql("create unlogged table scratch as select generate_series(1, 100) as n")
    name = failover.old.sql("select pg_relation_filepath('scratch')")[0][0]
    failover.old.process.terminate()
    failover.old.process.wait()
    failover.copies.promote()
    (failover.new.data / name).write_bytes(bytes(8192))  # another relation, which the primary has only extended
    assert failover.rejoin(stack)
    assert (failover.old.data / name).read_bytes() == bytes(8192)


def test_patroni_starts_no_copy_whose_rewind_was_interrupted(failover: Failover):
    failover.crash(BATCH)
    pages.begin_rewind(failover.paths.programs, failover.old.data, pages.Fork(failover.fork, 0, 0))
    listing = Path(f"{failover.old.data}{pages.LIST}")
    content = listing.read_bytes()
    (failover.old.data / "postmaster.opts").touch()  # a recovery has replaced the data since
    assert (failover.run_copy_check("start"), failover.old.data.exists(), listing.exists()) == (0, True, False)
    listing.write_bytes(content)
    (failover.old.data / "postmaster.opts").unlink()  # as pg_rewind does
    assert (failover.run_copy_check("start"), failover.old.data.exists(), listing.exists()) == (0, False, False)


@pytest.mark.parametrize("is_damage", [False, True])
def test_a_cold_start_tells_damage_from_a_hole_in_unflushed_wal(failover: Failover, is_damage: bool):
    position = failover.crash(BATCH if is_damage else "select pg_logical_emit_message(true, '', 'x')")
    failover.overwrite_wal(position, bytes(24))
    log = asyncio.run(inspect_candidate(ThisMachine("a"), failover.paths)).log
    assert (bool(log.later), log.is_gone) == (True, is_damage)


def test_a_crash_during_a_checkpoint_loses_no_prepared_transaction(failover: Failover):
    old, control = failover.old, failover.old.data / "global/pg_control"
    before = control.read_bytes()
    old.sql(
        FLUSH_WAL, FLUSH_WAL, "begin", "insert into orders default values", "prepare transaction 'pay'", "checkpoint"
    )
    old.stop()
    control.write_bytes(before)
    asyncio.run(make_standby(ThisMachine("a"), failover.paths))
    old.start()
    assert old.sql("select pg_promote()", "select gid from pg_prepared_xacts") == [("pay",)]


def test_a_checkpoint_during_a_base_backup_loses_no_prepared_transaction(
    failover: Failover, monkeypatch: pytest.MonkeyPatch
):
    new, old, real = failover.new, failover.old, failover.old.programs / "pg_basebackup"
    failover.crash()
    # The backup gets the state file of a transaction that began after its own checkpoint.
    session = f"{new.programs}/psql -Xq -h {new.folder} -p {new.port} -U postgres heartbeat"
    work = (FLUSH_WAL, FLUSH_WAL, "begin", "table orders for update", "prepare transaction 'pay'", "checkpoint")
    meanwhile = session + "".join(f' -c "{statement}"' for statement in work)
    slow = failover.copies.programs / "pg_basebackup"
    slow.unlink()
    slow.write_text(
        f'#!/bin/sh\n{real} "$@" && {meanwhile} && cp {new.data}/pg_twophase/* {old.data}.copying/pg_twophase\n'
    )
    slow.chmod(0o755)
    monkeypatch.setattr(base_backup, "run_work", run_without_unit)
    asyncio.run(base_backup.base_backup(ThisMachine("a"), failover.paths, str(new.folder), new.port))
    failover.follow()
    failover.switch_back()
    assert old.sql("select gid from pg_prepared_xacts") == [("pay",)]


def test_patroni_starts_no_standby_that_ran_as_a_primary_on_the_leaders_timeline(
    failover: Failover, monkeypatch: pytest.MonkeyPatch
):
    failover.crash()
    statuses = []
    for is_marked, leader in (
        (False, ("b", 1)),
        (True, ("b", 1)),
        (True, ("b", 2)),
        (True, ("a", 1)),
        (True, ("", 0)),
    ):
        if is_marked:
            (failover.old.data / "tuchanka.standby").touch()
        monkeypatch.setattr(rebuild, "read_leader", lambda _, leader=leader: leader)
        statuses.append(failover.run_copy_check("start"))
    assert statuses == [0, 1, 0, 0, 0]


def test_patroni_starts_no_selective_restore(failover: Failover):
    data = failover.new.data
    failover.paths = replace(failover.paths, found={"data": str(data)})
    statuses = []
    for program, content in (("pgBackRest", b"\x17\0"), ("pg_basebackup", bytes(512)), ("pgBackRest", bytes(512))):
        (data / "backup_label").write_text(f"BACKUP FROM: primary\nLABEL: {program} backup\n")
        (data / "base/1/pg_filenode.map").write_bytes(content)
        statuses.append(failover.run_copy_check("start"))
    assert (statuses, data.exists()) == ([0, 0, 1], True)
