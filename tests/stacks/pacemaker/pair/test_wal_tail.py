"""The keepers carry the end of a crashed primary's WAL, and store it only where it extends the standby's WAL."""

from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from tuchanka.node.pair import wal_tail
from tuchanka.node.pair.local_copy import LocalCopy
from tuchanka.node.pair.wal_tail import WalTail

SEGMENT = 1 << 20
WAL = Random(1).randbytes(2 * SEGMENT)
START, END, STORED = SEGMENT - 200_000, SEGMENT + 4000, Path("shop.wal-tail")


@pytest.fixture
def tail(copy: LocalCopy, monkeypatch: pytest.MonkeyPatch) -> WalTail:
    """A keeper that is its own peer."""

    def ask_peer(kind: str, *words: object) -> bool:
        election.details = election.other_questions[kind]([*map(str, words)])
        return election.details is not None

    monkeypatch.setattr(copy.host, "read_clock", lambda: 0)
    Path("data/pg_wal").mkdir()
    for number in range(2):
        Path(f"data/pg_wal/{3:08X}{number:016X}").write_bytes(WAL[number * SEGMENT :][:SEGMENT])
    election = SimpleNamespace(copy=copy, other_questions={}, ask_peer=ask_peer)
    server = SimpleNamespace(read_received=lambda: START, describe_standby=lambda: "9 8 feed")
    return WalTail(SimpleNamespace(peer="b", instance="shop", sockets="."), election, server)


def test_a_tail_crosses_a_segment_and_is_private(tail: WalTail):
    assert tail.send(3, START, END)
    assert STORED.read_bytes() == b"3 %d\n" % START + WAL[START:END]
    assert STORED.stat().st_mode & 0o077 == 0


@pytest.mark.parametrize(
    "wanted", [(3, START - 8, END), (3, START + 8, END), (2, START, END), (3, START, 3 * SEGMENT)]
)
def test_an_overlap_a_gap_and_missing_wal_are_refused(tail: WalTail, wanted: tuple[int, int, int]):
    assert not tail.send(*wanted)
    assert not STORED.exists()


@pytest.mark.parametrize("limit", ["MOST_BYTES", "SEND_S"])
def test_a_large_or_slow_tail_is_given_up(tail: WalTail, limit: str, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(wal_tail, limit, -1)
    assert not tail.send(3, START, END)


def test_a_piece_without_its_predecessor_is_refused(tail: WalTail):
    assert not tail.election.ask_peer("tail", 3, START, START + 6, 3, "AAAA")


def test_only_a_complete_standby_of_a_synchronous_primary_is_offered(tail: WalTail):
    assert tail.describe_standby() == "no"
    tail.copy.record_complete()
    assert tail.describe_standby() == "b 3 9 8 feed"
    tail.copy.set_sole(sole=True)
    assert tail.describe_standby() == "no"
