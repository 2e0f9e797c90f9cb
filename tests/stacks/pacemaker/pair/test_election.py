"""Two keepers' elections on real files, with Corosync's events played by the test."""

import struct
from collections.abc import Callable
from pathlib import Path

import pytest

from tuchanka.node.pair.corosync import Standing
from tuchanka.node.pair.election import Election
from tuchanka.node.pair.local_copy import LocalCopy
from tuchanka.node.pair.settings import PairFiles

SYSTEM = 7


class Ring:
    """What one node's Corosync shows; a message reaches the peer at once."""

    descriptors = ()

    def __init__(self) -> None:
        self.members, self.quorate, self.losses, self.rings, self.session, self.vote = 2, True, 0, 1, "first", True
        self.mail, self.peer, self.coming_members = [], None, 2

    def receive(self):
        mail, self.mail = self.mail, []
        return mail

    def send(self, text: str):
        if self.members == 2:
            self.peer.corosync.mail.append(text)
            if not text.startswith(("yes", "no")):
                self.peer.listen()

    def has_vote(self):
        return self.vote

    def find_session(self):
        return self.session

    def read_standing(self):
        return Standing(self.session, self.losses, self.rings) if self.session else None

    def form(self, members: int):
        self.members, self.coming_members, self.rings = members, members, self.rings + (members == 1)


def make_node(folder: Path) -> Election:
    (folder / "data/global").mkdir(parents=True)
    (folder / "data/global/pg_control").write_bytes(struct.pack("=Q8xi28xI", SYSTEM, 5, 1))
    copy = LocalCopy(str(folder / "data"), PairFiles("shop", str(folder / "run"), str(folder / "kept")))
    copy.record_complete()
    return Election(Ring(), copy, lambda _timeline, position: position <= 100, copy.host.wait_for_input)


@pytest.fixture
def pair(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("os.geteuid", lambda: 1000)  # the files are the test's own
    a, b = make_node(tmp_path / "a"), make_node(tmp_path / "b")
    a.corosync.peer, b.corosync.peer = b, a
    for node in (a, b):
        node.renew_ticket()
        assert node.has_ticket()
    return a, b


def test_a_ticket_lets_the_survivor_claim(pair: tuple[Election, Election]):
    a, _ = pair
    assert not a.claim("test"), "the peer is still a member"
    a.corosync.form(1)
    assert a.claim("test")
    assert Path(a.copy.files.sole).exists()


@pytest.mark.parametrize(
    "event",
    [
        lambda ring: setattr(ring, "session", "second"),
        lambda ring: setattr(ring, "session", ""),
        lambda ring: setattr(ring, "losses", 1),
        lambda ring: setattr(ring, "vote", False),
        lambda ring: setattr(ring, "quorate", False),
        lambda ring: ring.form(1),
        lambda ring: (ring.form(2), ring.form(1)),
        lambda ring: setattr(ring, "coming_members", 2),
    ],
    ids=["new session", "no session", "lost quorum", "no vote", "no quorum", "second ring", "rejoined", "rejoining"],
)
def test_no_claim_after_an_event_that_could_have_let_the_peer_claim(
    pair: tuple[Election, Election], event: Callable[[Ring], None]
):
    a, _ = pair
    a.corosync.form(1)
    event(a.corosync)
    assert not a.become_sole("test")
    assert not a.copy.is_sole()


def test_a_ticket_outlives_new_memberships_of_both_nodes(pair: tuple[Election, Election]):
    a, _ = pair
    a.corosync.form(2)
    assert a.has_ticket()
    a.corosync.form(1)
    assert a.claim("test")


def test_no_ticket_is_taken_while_a_lone_membership_awaits_its_vote(pair: tuple[Election, Election]):
    a, _ = pair
    a.ticket, a._renew_at, a.corosync.coming_members = None, 0, 1
    a.renew_ticket()
    assert a.ticket is None


def test_consent_costs_the_ticket_and_a_sole_copy_gives_none(pair: tuple[Election, Election]):
    a, b = pair
    assert a.become_sole("test")
    assert not b.become_sole("test")
    assert not b.ask_peer("ticket")
    b.corosync.form(1)
    assert not b.claim("test")


def test_replaced_data_is_not_promoted_before_it_has_caught_up(pair: tuple[Election, Election]):
    a, b = pair
    before = b.announce_role().data
    Path(b.copy.data, "backup_label").write_text("START WAL LOCATION: 0/2000028\n")
    assert not b.become_sole("test")
    now = b.announce_role().data
    assert not a.ask_peer("confirmed", 1, 100, before), "the position was noted for the old data"
    assert not a.ask_peer("confirmed", 1, 101, now)
    assert a.ask_peer("confirmed", 1, 100, now)
    Path(b.copy.data, "backup_label").rename(f"{b.copy.data}/backup_label.old")
    assert b.become_sole("test")


def test_a_reinstalled_node_does_not_let_a_standby_be_promoted(pair: tuple[Election, Election]):
    a, b = pair
    Path(a.copy.files.record).unlink()
    assert not b.become_sole("test")
    b.announce_role()
    assert not b.ask_peer("ticket")
    assert a.give_consent(to_primary=True)


def test_a_claim_in_advance_gives_way_to_a_promotion_but_not_to_the_old_primary(pair: tuple[Election, Election]):
    a, b = pair
    b.corosync.form(1)
    b.reserve("test")
    assert b.copy.is_sole()
    b.corosync.form(2)
    assert not b.give_consent(to_primary=True)
    assert a.become_sole("test")
    assert not b.copy.is_sole()


def test_a_lost_sole_copy_gives_way_to_the_copy_that_was_promoted_by_force(pair: tuple[Election, Election]):
    a, b = pair
    for node in pair:
        node.copy.set_sole(sole=True)
    Path(b.copy.data, "global/pg_control").write_bytes(struct.pack("=Q8xi28xI", SYSTEM, 5, 2))
    for node in (a, b, a):
        node.announce_role()
    assert (a.copy.is_sole(), b.copy.is_sole()) == (False, True)
    assert not a.copy.read_marks().has_waited_on(1)


@pytest.mark.parametrize(("session", "is_preferred"), [("first", True), ("", False), ("second", False)])
def test_a_primary_that_may_have_been_replaced_does_not_take_the_vote(
    pair: tuple[Election, Election], monkeypatch: pytest.MonkeyPatch, session: str, *, is_preferred: bool
):
    node, _ = pair
    monkeypatch.setattr(LocalCopy, "is_primary", lambda _: True)
    node.mark_preference()
    node.corosync.session = session
    answers = iter((False, True))
    node.wait_for(lambda: next(answers), 600)  # as while it asks a peer that has left
    assert Path(node.copy.files.preferred).exists() == is_preferred


def test_a_late_answer_is_not_taken_for_the_next_question(pair: tuple[Election, Election]):
    a, _ = pair
    a.corosync.send = lambda text: a.corosync.mail.extend((f"no {text.split()[1]} 0", "yes earlier 0"))
    assert not a.become_sole("test")


def test_a_consent_brings_the_peers_epoch(pair: tuple[Election, Election]):
    a, b = pair
    b.copy.record_epoch(5)
    assert a.become_sole("test")
    assert a.copy.read_epoch() == 5


def test_the_question_of_a_later_release_is_refused(pair: tuple[Election, Election]):
    assert not pair[0].ask_peer("dance")


def test_the_nodes_come_to_announce_at_the_same_moment(
    pair: tuple[Election, Election], monkeypatch: pytest.MonkeyPatch
):
    a, b = pair
    for now, node in ((10.0, a), (10.7, b), (10.8, a), (10.9, b), (11.5, a), (11.5, b)):
        monkeypatch.setattr(type(node.host), "read_clock", lambda _, now=now: now)
        node.announce_role()
    assert (a._heard_at, b._heard_at) == (10.7, 10.8)


def test_a_question_that_a_starting_keeper_has_missed_is_not_awaited(pair, monkeypatch: pytest.MonkeyPatch):
    asker, late = pair
    asker.last_peer, waits = None, []
    monkeypatch.setattr(asker.corosync, "send", lambda _: None)
    monkeypatch.setattr(asker, "_wait", lambda *_: waits.append(late.announce_role()))
    assert not asker.ask_peer("consent", "standby")
    assert len(waits) == 1
