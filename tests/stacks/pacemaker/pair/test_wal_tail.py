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
START, END, OWN = SEGMENT - 200_000, SEGMENT + 4000, b"s" * SEGMENT


def read_standby() -> bytes:
    return b"".join(file.read_bytes() for file in sorted(Path("data/pg_wal").iterdir()))


@pytest.fixture
def tail(copy: LocalCopy, monkeypatch: pytest.MonkeyPatch) -> WalTail:
    """The primary's side. Its peer has the fixture's copy."""

    def ask_peer(kind: str, *words: object) -> bool:
        election.details = peer.other_questions[kind]([*map(str, words)])
        return election.details is not None

    monkeypatch.setattr(copy.host, "read_clock", lambda: 0)
    copy.record_complete()
    for data, number, content in (("data", 0, OWN), ("crashed", 0, WAL), ("crashed", 1, WAL[SEGMENT:])):
        Path(data, "pg_wal").mkdir(parents=True, exist_ok=True)
        Path(data, f"pg_wal/{3:08X}{number:016X}").write_bytes(content[:SEGMENT])
    crashed, settings = LocalCopy("crashed", copy.files, copy.host), SimpleNamespace(peer="b")
    election, peer = (SimpleNamespace(copy=own, other_questions={}, ask_peer=ask_peer) for own in (crashed, copy))
    election.peer_server = SimpleNamespace(describe_standby=lambda: f"{START} 8 feed")
    WalTail(settings, peer, election.peer_server)
    return WalTail(settings, election, None)


def test_a_tail_leaves_the_standbys_own_wal_and_may_begin_a_segment(tail: WalTail):
    assert tail.send(3, START, END)
    assert read_standby() == OWN[:START] + WAL[START:END] + bytes(2 * SEGMENT - END)


def test_a_part_may_follow_a_part_that_the_server_has_not_replayed(tail: WalTail):
    assert tail.send(3, START, START + 100)
    assert not tail.send(3, START + 108, END)
    assert tail.send(3, START + 100, END)
    assert read_standby() == OWN[:START] + WAL[START:END] + bytes(2 * SEGMENT - END)


def test_no_part_overwrites_wal_that_the_standby_has_received_meanwhile(tail: WalTail):
    assert tail.send(3, START, START + 100)
    standby = tail.election.peer_server
    standby.describe_standby = lambda: f"{START + 108} 8"
    assert not tail.send(3, START + 100, END)


@pytest.mark.parametrize(
    "wanted", [(3, START - 8, END), (3, START + 8, END), (2, START, END), (3, START, 3 * SEGMENT)]
)
def test_an_overlap_a_gap_and_missing_wal_are_refused(tail: WalTail, wanted: tuple[int, int, int]):
    assert not tail.send(*wanted)
    assert read_standby() == OWN


@pytest.mark.parametrize("limit", ["MOST_BYTES", "SEND_S"])
def test_a_large_or_slow_tail_is_given_up(tail: WalTail, limit: str, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(wal_tail, limit, -1)
    assert not tail.send(3, START, END)


def test_a_piece_without_its_predecessor_is_refused(tail: WalTail):
    assert not tail.election.ask_peer("tail", 3, START, START + 6, 3, "AAAA")


def test_only_a_complete_standby_of_a_synchronous_primary_is_offered(tail: WalTail):
    assert tail.describe_standby() == f"b 3 {START} 8 feed"
    tail.copy.set_sole(sole=True)
    assert tail.describe_standby() == "no"
    tail.copy.set_sole(sole=False)
    Path("data/backup_label").write_text("rewound")
    assert tail.describe_standby() == "no"


def test_a_standby_with_another_collation_version_is_not_offered(tail: WalTail):
    Path("data.other-collation").touch()
    Path("data/standby.signal").touch()
    assert tail.describe_standby() == "no"
