"""Decides which copy of a pair is the sole copy. At most one copy is, whatever fails, and no clock is involved.

A copy becomes sole in one of two ways:

- by the peer's *consent*, for which the peer gives up its ticket;
- by a *claim*, alone and with the witness's vote, for which it needs a valid ticket.

A *ticket* is the peer's word that it was not sole, given in a membership of both nodes and the witness. The ticket is
kept in memory, and is void after any event that could have let the peer claim: a new connection to the witness, a
loss of quorum, or a second membership without the peer, since the witness's refusal for the first can go unnoticed.
corosync-qnetd's algorithm ffsplit gives its vote to a lone node only after such an event on the other node.

A snapshot can bring back the mark of a copy that is no longer sole. The *epoch* exposes such a mark; see ``Marks``.
"""

import logging
import secrets
import zlib
from collections.abc import Callable
from dataclasses import dataclass, fields, replace

from tuchanka.node.pair.corosync import Corosync, Standing
from tuchanka.node.pair.local_copy import LocalCopy
from tuchanka.node.pair.marks import Marks

LOG = logging.getLogger(__name__)
ANSWER_S = 1.5
PORT_ANSWER_S = 0.1
"""Short, because a foreign replica may confirm commits meanwhile."""
ANNOUNCE_S, FORGET_S = 1.0, 3.5
RETRY_S = (0.05, 0.3)
"""Random, so that two nodes whose questions have crossed do not cross again."""


@dataclass(frozen=True, slots=True)
class Role:
    """What a keeper announces of its copy; see ``LocalCopy``. ``data`` identifies the data directory.

    ``lease_ms`` is 0 unless the copy's clients depend on a lease. The previous release neither announces nor reads
    that field.
    """

    sole: bool
    primary: bool
    timeline: int
    complete: bool
    known: bool
    data: int
    epoch: int
    receiver_port: int
    lease_ms: int = 0

    def __str__(self) -> str:
        """Return the fields as integers, which is their form in a Corosync message."""
        return " ".join(str(int(getattr(self, field.name))) for field in fields(self))

    @classmethod
    def parse(cls, words: list[str]) -> "Role | None":
        """Return the role in the words of a peer's announcement (see ``__str__``); ``None`` if a field is missing."""
        if len(words) < 8:
            return None
        sole, primary, timeline, complete, known, data, *later = map(int, words[:9])
        return cls(bool(sole), bool(primary), timeline, bool(complete), bool(known), data, *later)


class Election:
    """One node's side of the protocol. While it asks, it gives no consent, and while it asks for consent, no ticket.

    ``has_received`` says whether the local standby has the WAL of a timeline up to a position. ``wait`` waits
    for input.
    """

    def __init__(
        self,
        corosync: Corosync,
        copy: LocalCopy,
        has_received: Callable[[int, int], bool],
        wait: Callable[[list[int], float], object],
    ) -> None:
        self.corosync, self.copy, self._has_received, self._wait = corosync, copy, has_received, wait
        self.host, self.receiver_port, self.lease_ms = copy.host, 0, 0
        self.ticket: Standing | None = None
        self.reserved = False
        """Whether the copy has claimed in advance, and neither a promotion nor a fencing has relied on that yet."""
        self._asked_for = self._question = self._answer = ""
        self.other_questions: dict[str, Callable[[list[str]], list[str] | None]] = {}
        """For each question outside the election, the function that returns the details of a yes, or ``None``."""
        self.details: list[str] = []
        """Those of the peer's last answer."""
        self.last_peer: Role | None = None
        """The peer's last announcement, however old."""
        self._announced: Role | None = None
        self._heard_at = self._announced_at = self._renew_at = 0.0

    @property
    def peer(self) -> Role | None:
        """The role that the other node has last announced; ``None`` if that is too old, or the node has left."""
        is_current = self.corosync.members == 2 and self.host.read_clock() < self._heard_at + FORGET_S
        return self.last_peer if is_current else None

    def is_outdated(self) -> bool:
        """Say whether this copy's right to be the only promotable one is stale, as after a restored disk snapshot.

        The proof is a later epoch (a counter) in the peer's last announcement, even if the peer has left since.
        """
        peer = self.last_peer
        if peer is None or not self.copy.is_sole():
            return False
        return Marks(epoch=self.copy.read_epoch()).is_outdated_by(Marks(complete=peer.complete, epoch=peer.epoch))

    def begin_epoch(self) -> None:
        """Raise and announce the pair's epoch, the counter that voids earlier rights to be the only promotable copy.

        A disk snapshot can bring such a right back. Nothing is done unless the peer was heard recently.
        """
        peer, epoch = self.peer, self.copy.read_epoch()
        if peer:
            self.copy.begin_epoch(max(epoch, peer.epoch) + 1)
            self._send_role(self._read_role())

    def listen(self) -> None:
        """Process Corosync's pending messages: store the peer's role and answers, and reply to its questions.

        A question that crosses one of this node's is refused if either asks for consent to run alone.
        """
        for message in self.corosync.receive():
            kind, name, *words = message.split()
            if kind == "role" and (role := Role.parse([name, *words])):
                self.last_peer, self._heard_at = role, self.host.read_clock()
                self._adopt_epoch(role.epoch)
            elif kind in {"yes", "no"} and words:
                self._adopt_epoch(int(words[0]))
                if name == self._question:
                    self._answer, self.details = kind, words[1:]
            elif kind in self.other_questions:
                details = self.other_questions[kind](words)
                self._send_answer(name, *details or (), agrees=details is not None)
            else:
                crosses = bool(self._asked_for) and "consent" in {kind, self._asked_for}
                self._send_answer(name, agrees=not crosses and self.answer_question(kind, words))

    def wait_for(self, holds: Callable[[], object], seconds: float, *, every_s: float = 0.01) -> bool:
        """Answer the peer's messages until ``holds`` returns true; return false if ``seconds`` pass first."""
        end = self.host.read_clock() + seconds
        while not holds():
            if self.host.read_clock() >= end:
                return False
            self.mark_preference()
            self._wait(self.corosync.descriptors, every_s)
            self.listen()
        return True

    def mark_preference(self) -> None:
        """Create or remove the file by which the witness prefers this node in a tie. No guarantee depends on it.

        A primary that has lost its connection to the witness, as in a pause, may have been replaced. With the mark it
        would take the vote from the new primary, and both nodes would be reset.
        """
        is_outdated = self.ticket is not None and self.ticket.session != self.corosync.find_session()
        mark = "" if self.copy.is_sole() or (self.copy.is_primary() and not is_outdated) else None
        if self.host.read_file(self.copy.files.preferred) != mark:
            self.host.replace_file(self.copy.files.preferred, mark)

    def ask_peer(self, kind: str, *words: object, seconds: float = ANSWER_S) -> bool:
        """Send the request ``kind`` with the arguments ``words`` by Corosync; say whether a yes came in time."""
        self._asked_for, self._question, self._answer = kind, secrets.token_hex(8), ""
        self.corosync.send(" ".join(map(str, (kind, self._question, *words))))
        # A keeper that starts only now misses the question, and a promotion must not wait for its answer.
        is_unheard = kind == "consent" and self.last_peer is None
        self.wait_for(lambda: self._answer or self.corosync.members != 2 or (is_unheard and self.last_peer), seconds)
        self._asked_for = self._question = ""
        return self._answer == "yes"

    def ask_receiver_port(self) -> None:
        """Ask the peer for its WAL receiver's TCP port, which a reconnect changes, and store it in ``last_peer``."""
        if self.peer and self.ask_peer("receiver", seconds=PORT_ANSWER_S) and self.last_peer:
            self.last_peer = replace(self.last_peer, receiver_port=int(self.details[0]))

    def answer_question(self, kind: str, words: list[str]) -> bool:
        """Say whether to grant the peer's request of this ``kind``, whose arguments are ``words``.

        ``ticket`` asks for the right to take over if this node is lost, and ``consent`` to be the only promotable
        copy now. ``confirmed`` and ``received`` ask if this copy has the WAL up to an LSN; if so, it is recorded as
        having every acknowledged commit.
        """
        match kind, words:
            case "ticket", _:
                # Without Pacemaker, nothing would stop an isolated primary beside its successor.
                return self.copy.is_known() and not (self.copy.is_sole() or self.copy.is_unmanaged_primary())
            case "consent", [asker]:
                return self.give_consent(to_primary=asker == "primary")
            case "confirmed", [_, _, data] if int(data) != self._identify_data() or self.copy.is_primary():
                return False
            case (("confirmed" | "received"), [timeline, position, *_]):
                return self._has_received(int(timeline), int(position)) and self.copy.record_complete()
        return False

    def give_consent(self, *, to_primary: bool) -> bool:
        """Say whether the peer may become the only promotable ("sole") copy; if so, drop this node's right to that.

        ``to_primary``: the peer asks as a running primary.

        A running primary does not consent, so that a standby that is promoted by hand cannot take its place. A node
        without a record may have been sole before it was reinstalled, which only a running primary disproves,
        unless that primary is on an older timeline.
        """
        if self.reserved and not to_primary:
            self.give_up_sole("the other copy is being promoted")
        is_disproved = to_primary and self.peer and self.peer.timeline >= self.copy.find_newest_timeline()
        if self.copy.is_sole() or self.copy.is_primary() or not (is_disproved or self.copy.is_known()):
            return False
        self.ticket, self._renew_at = None, self.host.read_clock() + 2 * RETRY_S[1]
        return True

    def renew_ticket(self) -> None:
        """Ask the peer for a ticket, the right to take over if the peer is lost, unless a valid one is held."""
        if self.corosync.members != 2 or self.host.read_clock() < self._renew_at:
            return
        if self.copy.is_sole() or not self.copy.is_complete():
            self.ticket = None
            return
        if (peer := self.peer) and peer.sole:
            return
        before = self._read_voted_standing(members=2)
        if before is not None and before != self.ticket:
            self._renew_at = self.host.read_clock() + self.host.draw_delay(*RETRY_S)
            if self.ask_peer("ticket") and self._read_voted_standing(members=2) == before:
                self.ticket = before

    def has_ticket(self) -> bool:
        """Say whether this node has a valid ticket: the right to take over if its peer were lost now."""
        return self.ticket is not None and self.ticket == self._read_voted_standing(members=2)

    def claim(self, why: str) -> bool:
        """Try to become the only promotable ("sole") copy while the peer is gone; ``why`` is logged.

        That takes the witness's vote, and uses up the ticket: the peer's earlier word that it was not sole. Return
        true if this node is alone, quorate and sole, and has every acknowledged commit.
        """
        self.listen()
        if self.corosync.members != 1 or not self.corosync.quorate or not self.copy.is_complete():
            return False
        if self.copy.has_other_collation():  # its claim would shut out the returning primary
            return self.copy.is_sole()
        if self.ticket and (quorum_state := self._read_voted_standing(members=1)):
            ticket, self.ticket = self.ticket, None
            if quorum_state == replace(ticket, lone_rings=ticket.lone_rings + 1):
                self._take_sole(why)
            else:
                LOG.warning(
                    "this copy cannot take over: the other node may have gone on alone (%s, %s)", ticket, quorum_state
                )
        return self.copy.is_sole()

    def ask_consent(self, why: str) -> bool:
        """Ask the peer to let this copy be the sole (only promotable) copy; say whether it is. ``why`` is logged."""
        asker = "primary" if self.copy.is_primary() else "standby"
        is_new_primary = asker == "primary" and not self.copy.is_known()
        may_ask = self.corosync.members == 2 and (is_new_primary or self.copy.is_complete())
        if may_ask and self.ask_peer("consent", asker) and (is_new_primary or self.copy.is_complete()):
            self._take_sole(why)
            if is_new_primary:
                self.copy.record_complete()
        return self.copy.is_sole()

    def become_sole(self, why: str) -> bool:
        """Become the sole (only promotable) copy, alone or by consent; say whether it is, and has every commit."""
        return (self.copy.is_sole() or self.claim(why) or self.ask_consent(why)) and self.copy.is_complete()

    def reserve(self, why: str) -> None:
        """If the peer has left, claim the right to be promoted in advance: it may lapse while the peer is fenced."""
        if self.corosync.members == 1 and not self.copy.is_sole():
            self.reserved = self.claim(why)

    def give_up_sole(self, why: str) -> None:
        """Stop being the sole (only promotable) copy. The caller knows the peer has every acknowledged commit."""
        self.begin_epoch()
        self.copy.set_sole(sole=False)
        self.reserved, self._renew_at = False, 0.0
        LOG.info("synchronous: %s [event: synchronous]", why)

    def announce_role(self) -> Role:
        """Send this copy's role to the peer if it has changed or is due, and return that role.

        Both copies claim to be the only promotable ("sole") one only after an administrator has accepted the loss of
        one. That copy gives up its claim here.
        """
        role, peer = self._read_role(), self.peer
        is_outranked = peer and peer.sole and (peer.primary or peer.timeline > role.timeline)
        if role.sole and not role.primary and is_outranked:
            self.copy.record_watched_run(0)  # its commits did not wait, so only --force discards them
            self.copy.set_sole(sole=False)
            self.reserved, role = False, replace(role, sole=False)
            LOG.warning("this copy gives way, because the other copy has been promoted without it")
        if role != self._announced or self.is_announcement_due():
            self._send_role(role)
        return role

    def is_announcement_due(self) -> bool:
        """Say whether to send the role to the peer again. Both send together: each message wakes Corosync's token."""
        follows_peer = self._heard_at > self._announced_at + ANNOUNCE_S / 2
        return follows_peer or self.host.read_clock() > self._announced_at + ANNOUNCE_S

    def _read_role(self) -> Role:
        copy = self.copy
        return Role(
            sole=copy.is_sole(),
            primary=copy.is_primary(),
            timeline=copy.read_checkpoint_timeline(),
            complete=copy.is_complete(),
            known=copy.is_known(),
            data=self._identify_data(),
            epoch=copy.read_epoch(),
            receiver_port=self.receiver_port,
            lease_ms=self.lease_ms,
        )

    def _send_answer(self, question: str, *details: str, agrees: bool) -> None:
        """Send yes or no to the peer's question with the ID ``question``, with this node's epoch counter."""
        self.corosync.send(" ".join(("yes" if agrees else "no", question, str(self.copy.read_epoch()), *details)))

    def _send_role(self, role: Role) -> None:
        self.corosync.send(f"role {role}")
        self._announced, self._announced_at = role, self.host.read_clock()

    def _adopt_epoch(self, epoch: int) -> None:
        """Store the peer's epoch, the counter that dates the right to be the only promotable copy.

        The copy that has this right keeps its own epoch.
        """
        if not self.copy.is_sole():
            self.copy.record_epoch(epoch)

    def _identify_data(self) -> int:
        """Return a checksum that changes when the data directory is replaced or rewound."""
        return zlib.crc32(" ".join(self.copy.identify_data()).encode())

    def _take_sole(self, why: str) -> None:
        """Mark this copy as the only one that may be promoted or commit alone, unless its data was just replaced."""
        self.ticket = None
        self.copy.set_sole(sole=True)
        if self.copy.is_known() and not self.copy.is_complete():  # replaced just now; the mark would block the peer
            self.copy.set_sole(sole=False)
            return
        LOG.warning("running alone: %s [event: running-alone]", why)

    def _read_voted_standing(self, *, members: int) -> Standing | None:
        """Return the witness connection and the counts of quorum losses, which show if the peer may have gone on.

        Return ``None`` unless the witness votes, and Corosync has exactly ``members`` nodes. No peer is answered.
        """
        quorum_state = self.corosync.read_standing() if self.corosync.has_vote() else None
        return quorum_state if self.corosync.members == self.corosync.coming_members == members else None
