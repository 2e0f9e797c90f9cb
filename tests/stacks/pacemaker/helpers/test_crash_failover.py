"""The demotion of a real primary in crash recovery, whose WAL ends in an unfinished record."""

import os
import re
import select
import signal
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.patience import HANGS_S, until
from tests.stacks.pacemaker.helpers.test_replay import SEGMENT, read_lsn
from tests.stacks.pacemaker.helpers.trio import Trio, needs_trio, start_trio
from tuchanka.node.pair import wal_tail
from tuchanka.node.pair.local_copy import LocalCopy
from tuchanka.node.pair.local_server import STANDBY
from tuchanka.node.pair.settings import PairFiles

pytestmark = [pytest.mark.slow, needs_trio]
ORIGINS = "pg_logical/replorigin_checkpoint"
"""A recovery reads this file before its replay, so a named pipe in its place holds the recovery."""
CONSIDER = "require 'crash_failover.pl'; *Pair::ask = sub { $ARGV[0] }; CrashFailover::consider()"


@pytest.fixture
def trio() -> Iterator[Trio]:
    with start_trio() as trio:
        if int((trio.servers["a"].data / "PG_VERSION").read_text()) < 15:
            pytest.skip("a crash recovery has no checkpointer before PostgreSQL 15")
        trio.configure_agent("COPIES_db=1:a,2:b,3:c")
        assert trio.change(stop="c") == {}
        until(lambda: read_log(trio).count("force wait") == 2, "the agent's checkpoint after the promotion")
        trio.sql("a", "create table kept (n int)", "checkpoint")
        yield trio


def read_log(trio: Trio) -> str:
    return (trio.home / "a/log").read_text()


def find_child(trio: Trio, name: str) -> int:
    command = ["pgrep", "--parent", str(trio.read_postmaster("a")), "--full", f": {name}"]
    return int(subprocess.run(command, capture_output=True, text=True, check=False).stdout or 0)


def crash_and_hand_over(trio: Trio) -> bytes:
    """Leave the recovery of a before its replay, and b with all WAL; return the content of ``ORIGINS``."""
    trio.sql("a", "select pg_logical_emit_message(true, '', repeat('x', 1 << 20)) from generate_series(1, 200)")
    trio.wait_for_standbys("a", "b")
    assert trio.monitor("a") == 8
    writer = find_child(trio, "walwriter")
    os.kill(writer, signal.SIGSTOP)
    try:
        end = read_lsn(trio, "a", "pg_logical_emit_message(false, '', repeat('x', 3500000))")
        until(lambda: read_lsn(trio, "b", "pg_last_wal_receive_lsn()") >= end - 2 * SEGMENT, "the WAL")
        path = trio.servers["a"].data / ORIGINS
        origins = path.read_bytes()
        path.rename(trio.home / "origins")
        os.mkfifo(path)
    finally:
        os.kill(writer, signal.SIGKILL)
    until(lambda: find_child(trio, "startup"), "the recovery")
    until(lambda: read_lsn(trio, "b", "pg_last_wal_replay_lsn()") >= end - 3600000, "the standby's replay")

    def has_handed_over() -> bool:
        lsns = [read_lsn(trio, "b", f"pg_last_wal_{kind}_lsn()") for kind in ("receive", "replay")]
        assert trio.run_perl("a", f"-I{trio.agent.parent}", "-e", CONSIDER, f"b 2 {lsns[0]} {lsns[1]}") == 0
        return trio.read_scores()["b"] == 9000

    until(has_handed_over, "the hand-over")
    return origins


def switch_over(trio: Trio) -> Path:
    """Promote b, wait for the end of the demotion's background work, and return the path of a's mark."""
    (trio.home / "origins").replace(trio.servers["a"].data / ORIGINS)
    assert trio.change(demote="a", promote="b") == {}
    subprocess.run(["flock", trio.home / "a/run/db.lock", "true"], check=True, timeout=HANGS_S)
    return trio.home / "a/run/db.diverged"


def test_a_copy_that_is_demoted_before_its_replay_ends_follows(trio: Trio):
    crash_and_hand_over(trio)
    assert not switch_over(trio).exists()
    trio.sql("b", "insert into kept values (1)")
    trio.wait_for_standbys("b", "a")


def test_a_copy_whose_recovery_has_written_wal_is_marked_for_a_rewind(trio: Trio):
    origins = crash_and_hand_over(trio)
    os.kill(find_child(trio, "checkpointer"), signal.SIGSTOP)
    data = trio.servers["a"].data
    (data / ORIGINS).write_bytes(origins)
    until(lambda: "redo done" in read_log(trio), "the replay")
    (last,) = re.findall(r"redo done at (\S+)", read_log(trio))[-1:]
    dump = [trio.servers["a"].programs / "pg_waldump", "--timeline=2", f"--path={data}", f"--start={last}"]
    until(lambda: b"OVERWRITE_CONTRECORD" in subprocess.run(dump, capture_output=True, check=False).stdout)
    assert switch_over(trio).exists()
    assert not Path(f"/proc/{trio.read_postmaster('a')}/cwd").exists()


def connect_keepers(trio: Trio) -> wal_tail.WalTail:
    """Return a's side of the transfer; its messages reach b's side at once."""

    def ask_peer(kind: str, *words: object) -> bool:
        sender.details = receiver.other_questions[kind]([*map(str, words)])
        return sender.details is not None

    def make_election(node: str) -> SimpleNamespace:
        files = PairFiles("db", str(trio.home / node / "pair-run"), str(trio.home / node / "pair-kept"))
        copy = LocalCopy(str(trio.servers[node].data), files)
        copy.record_complete()
        return SimpleNamespace(copy=copy, other_questions={}, ask_peer=ask_peer)

    sender, receiver, settings = make_election("a"), make_election("b"), SimpleNamespace(peer="b")
    wal_tail.WalTail(settings, receiver, SimpleNamespace(describe_standby=lambda: trio.sql("b", STANDBY)[0][0]))
    return wal_tail.WalTail(settings, sender, None)


def consider_with_keepers(trio: Trio, tail: wal_tail.WalTail) -> bool:
    """Let the agent decide while its requests are answered, and say whether b is to take over."""
    script = f"require 'crash_failover.pl'; $Common::PAIR_RUN = '{trio.home}'; CrashFailover::consider()"
    (trio.home / "db").mkdir(exist_ok=True)
    (trio.home / "db/socket").unlink(missing_ok=True)
    with (
        socket.create_server(str(trio.home / "db/socket"), family=socket.AF_UNIX) as keeper,
        ThreadPoolExecutor() as pool,
    ):
        agent = pool.submit(trio.run_perl, "a", f"-I{trio.agent.parent}", "-e", script)
        while not agent.done():
            if select.select([keeper], [], [], 0.01)[0]:
                with keeper.accept()[0] as request, suppress(ConnectionError):
                    verb, *lsns = request.recv(200).decode().split()
                    if verb == "standby":
                        request.sendall(f"{tail.describe_standby()}\n".encode())
                    else:
                        request.sendall(b"yes\n" if tail.send(*map(int, lsns)) else b"no\n")
        assert agent.result() == 0
    return trio.read_scores()["b"] == 9000


def test_a_local_commit_after_much_unsent_wal_survives(trio: Trio, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(wal_tail, "SEND_S", HANGS_S)
    megabytes = "select pg_logical_emit_message(true, '', repeat('x', 1 << 20)) from generate_series(1, {})"
    trio.sql("a", megabytes.format(200))
    trio.wait_for_standbys("a", "b")
    assert trio.monitor("a") == 8
    (trio.home / "a/rejoin").mkdir()  # the automatic rejoin could rewind a copy that has more WAL
    os.kill(sender := find_child(trio, "walsender"), signal.SIGSTOP)
    try:
        trio.sql("a", megabytes.format(9), "insert into kept values (1)")
        (trio.servers["a"].data / ORIGINS).rename(trio.home / "origins")
        os.mkfifo(trio.servers["a"].data / ORIGINS)
    finally:
        os.kill(sender, signal.SIGKILL)
    until(lambda: find_child(trio, "startup"), "the recovery")
    tail = connect_keepers(trio)
    until(lambda: consider_with_keepers(trio, tail), "the hand-over")
    mark = switch_over(trio)
    assert (trio.sql("b", "table kept"), mark.exists()) == ([(1,)], False)
    trio.wait_for_standbys("b", "a")
