"""The program pair-keeper: ``INSTANCE`` runs the keeper; ``INSTANCE VERB`` restarts it, or handles the marks.

This module and all that it imports are installed on the nodes, and run there with the standard library alone.
If the keeper hangs or ends, its node neither becomes sole nor stops being sole: commits wait, and none is lost.
"""

import argparse
import json
import logging
import os
import select
import signal
import socket
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path

from tuchanka.base.priority import raise_priority
from tuchanka.node.pair import holds
from tuchanka.node.pair.commits import Commits
from tuchanka.node.pair.corosync import Corosync, CorosyncUnavailable
from tuchanka.node.pair.election import Election, Role
from tuchanka.node.pair.firewall import Firewall
from tuchanka.node.pair.lease import Lease
from tuchanka.node.pair.local_copy import LocalCopy
from tuchanka.node.pair.local_server import LocalServer
from tuchanka.node.pair.marks import EPOCH_LEAP, Marks
from tuchanka.node.pair.own_vote import OwnVote
from tuchanka.node.pair.settings import PairFiles, Settings, find_settings_file, read_settings
from tuchanka.node.pair.wal_tail import WalTail
from tuchanka.node.systemd import notify_systemd

LOG = logging.getLogger(__name__)
NICE = -10
TICK_S = 0.2
CANCEL_TICK_S = 0.02
"""The tick while every commit waits until the keeper cancels its wait."""
REQUEST_S = 1.0
PROMOTE_S = 4.0
RESTART_S = 30.0
FOLLOWS_S = 30.0
"""A primary that was to be fenced has been reset by then, and a promotion that was allowed has begun."""


class Keeper:
    """Runs the election and the primary's commits, and answers the resource agent and the fence agent."""

    def __init__(self, settings: Settings, copy: LocalCopy, corosync: Corosync, server: LocalServer) -> None:
        self.settings, self.copy, self.corosync = settings, copy, corosync
        self.server, self.host = server, copy.host
        self.firewall = Firewall(settings, corosync, copy.host)
        self.election = Election(corosync, copy, self.has_received, self._wait_for_peer)
        self.lease, self.holds = Lease(settings, copy), holds.Holds(copy)
        self.commits = Commits(settings, self.election, server, self.lease, self.holds)
        self.own_vote = OwnVote(settings, corosync, copy.files, copy.host)
        self.wal_tail = WalTail(settings, self.election, server)
        self.election.other_questions["receiver"] = lambda _words: [str(self._note_receiver_port())]
        self._unused_timeline = 0
        """The timeline of a standby that became sole for its promotion, until that promotion."""
        self._follows_since = self.host.read_clock()
        self._calm: tuple[object, ...] | None = None
        """What the last turn knew of the cluster, if that turn has found the pair synchronous."""

    @property
    def tick_s(self) -> float:
        """The longest sleep between two rounds; shorter while waiting commits are cancelled or suspended."""
        return CANCEL_TICK_S if self.commits.fallback.failure else holds.TICK_S if self.holds.is_active else TICK_S

    def run(self, requests: socket.socket) -> None:
        """Run rounds, and answer the agents on the socket ``requests``, until ``CorosyncUnavailable`` is raised."""
        self.copy.flush_marks()
        descriptors = [requests.fileno(), *self.corosync.descriptors]
        while True:
            self.election.listen()
            members = self.corosync.members
            if not self.can_skip_turn():
                self.take_turn()
                notify_systemd(b"WATCHDOG=1")
            # A membership that the turn has taken in no longer wakes the keeper.
            wait_s = self.tick_s if members == self.corosync.members else 0.0
            if requests.fileno() in self.firewall.wait_for_input(descriptors, wait_s):
                self._serve(requests)

    def can_skip_turn(self) -> bool:
        """Say whether the main loop can skip a round: the pair is synchronous, unchanged, and no message is due."""
        if self.election.is_announcement_due() or self._calm != self._sum_up_cluster():
            return False
        if self.copy.is_sole() or self.host.exists(self.copy.files.names):
            return False
        if self.commits.idle_look is None:
            return self.copy.is_still_receiving()
        look = self.server.look()
        if look is None:  # the turn's own look may take as long again
            self.election.announce_role()
        return look == self.commits.idle_look

    def _wait_for_peer(self, descriptors: Sequence[int], seconds: float) -> None:
        """Wait for input, but keep checking the primary's waiting commits, since an answer can take seconds."""
        self.firewall.wait_for_input(descriptors, seconds)
        if self.host.read_clock() > self.commits.looked_at + self.tick_s and self.copy.is_primary():
            self.commits.look()

    def _sum_up_cluster(self) -> tuple[object, ...]:
        """Return a snapshot of Corosync's membership, the peer's role and the failover right, to detect changes."""
        corosync, election = self.corosync, self.election
        membership = corosync.members, corosync.coming_members, corosync.losses, corosync.lone_rings
        return membership, corosync.find_session(), election.peer, election.ticket

    def take_turn(self) -> None:
        """Run one round of the main loop: manage the primary or standby, tell the peer its role, publish the state.

        The round also renews the primary's lease for its clients, the quorum votes, and the ticket, which is the
        right to take over if the peer is lost.
        """
        cluster = self._sum_up_cluster()
        self.copy.repair_marks()
        if self.copy.is_primary():
            self._unused_timeline = 0
            self._follows_since = self.host.read_clock()
            self.commits.keep_primary()
        else:
            self.keep_standby()
        self.election.lease_ms = self.lease.keep()
        role = self.election.announce_role()
        self.own_vote.keep_quorum(self.firewall.blocked_until)
        self.election.renew_ticket()
        self.election.mark_preference()
        has_ticket = self.election.has_ticket()
        self._publish(role, has_ticket=has_ticket)
        self._calm = cluster if has_ticket and not self.commits.why else None

    def keep_standby(self) -> None:
        """Run one round for a standby or a stopped copy: update its state files, and prepare for a failover.

        If the peer has left Corosync, a running standby claims the right to be promoted in advance.
        """
        self.commits = Commits(self.settings, self.election, self.server, self.lease, self.holds)
        self.holds.note_silence(has_peer=self.corosync.members == 2)
        if not self.copy.is_sole():
            self.copy.name_standbys(None)
        self.follow_primary()
        self.server.close()
        peer = self.election.peer
        if (peer and peer.primary and not peer.sole) or self.copy.is_new_standby():
            self.copy.record_watched_run(0)
        if self.corosync.members == 2:
            self._note_receiver_port()
        elif self.copy.find_postmaster():
            self.election.reserve(f"{self.settings.peer} has left the cluster")

    def _note_receiver_port(self) -> int:
        """Return the WAL receiver's local TCP port, and store it for the next announcement to the peer."""
        self.election.receiver_port = self.copy.find_receiver_port(self.settings.port)
        return self.election.receiver_port

    def follow_primary(self) -> None:
        """Give up being the only promotable copy after streaming for ``FOLLOWS_S``: the primary has all its data."""
        peer = self.election.peer
        if not (peer and peer.primary and self.copy.is_sole() and self.server.is_streaming()):
            self._follows_since = self.host.read_clock()
        elif self.host.read_clock() > self._follows_since + FOLLOWS_S:
            self.election.give_up_sole(f"this copy streams from {self.settings.peer}")

    def allow_promotion(self) -> bool:
        """Try to make this standby the pair's only promotable ("sole") copy; say whether it may be promoted.

        If so, synchronous replication is turned off for it. This waits for the peer's consent or the witness's vote,
        and until a fenced peer answers no client.
        """
        election, was_used = self.election, self.copy.is_sole() and not self.election.reserved

        def is_decided() -> bool:
            is_hopeless = self.corosync.members == 1 and election.ticket is None
            return election.become_sole("this copy is being promoted") or is_hopeless

        if was_used:  # the peer's announcement may outdate the mark
            election.wait_for(lambda: election.peer or self.corosync.members != 2, PROMOTE_S)
        election.wait_for(is_decided, PROMOTE_S, every_s=0.05)
        self._outlast_lease()
        if not (self.copy.is_sole() and self.copy.is_complete()) or election.is_outdated():
            LOG.warning("waiting for %s: this copy may lack acknowledged commits", self.settings.peer)
            return False
        election.reserved, self._follows_since = False, self.host.read_clock()
        self._unused_timeline = self._unused_timeline if was_used else self.copy.find_newest_timeline()
        if self.copy.is_in_production():  # a sealed primary commits without a new timeline
            self._unused_timeline = 0
        self.commits.commit_alone()
        return True

    def fence_commits(self) -> bool:
        """Take over from the lost peer and block it in the firewall; say whether that can stand in for fencing.

        It can if the peer can acknowledge no commit, and any lease that lets the peer answer clients runs out.
        """
        if not self.election.claim(f"{self.settings.peer} has left the cluster"):
            return False
        self.election.reserved, peer = False, self.election.last_peer
        is_shut_out = self.firewall.shut_out_peer()
        if self.copy.is_primary() or (peer and not (peer.primary or peer.lease_ms)):
            return True
        has_lease = is_shut_out and self.lease.has_table() and (peer is None or bool(peer.lease_ms))
        if not has_lease:
            LOG.warning("%s may go on answering clients, so the commit fence does not apply", self.settings.peer)
        return has_lease

    def _outlast_lease(self) -> None:
        """Wait until a fenced peer answers no client, because its lease, the firewall's timed permission, is over.

        The peer's lease may be longer than this node's while the timeouts are being changed.
        """
        election, peer = self.election, self.election.last_peer
        is_shut_out = self.firewall.is_peer_shut_out
        if self.settings.lease_ms and is_shut_out() and (peer is None or peer.lease_ms):
            election.wait_for(lambda: self.lease.has_peers_lease_ended() or not is_shut_out(), self.settings.reset_s)
            surplus_ms = peer.lease_ms - self.settings.lease_ms if peer and peer.lease_ms else 0
            election.wait_for(lambda: False, surplus_ms / 1000)

    def hand_over(self, timeline: int, checkpoint: int) -> bool:
        """After a demotion, make the peer promotable again if it has received the shutdown ``checkpoint`` (an LSN).

        Return false if this copy remains the only one that may be promoted.
        """
        may_ask = self.copy.is_sole() and not self.copy.is_primary() and self.corosync.members == 2
        if may_ask and self.election.ask_peer("received", timeline, checkpoint + 1) and not self.copy.is_primary():
            self.election.give_up_sole(f"{self.settings.peer} has all WAL of the stopped primary")
        return not self.copy.is_sole()

    def give_up_unused(self) -> bool:
        """After a failed promotion and a stop, give up being the only promotable copy; true if it no longer is."""
        is_stopped = self._unused_timeline and self.corosync.members == 2 and not self.copy.find_postmaster()
        if is_stopped and self.copy.is_sole() and self._unused_timeline == self.copy.find_newest_timeline():
            self.election.give_up_sole("this copy was not promoted")
        return not self.copy.is_sole()

    def has_received(self, timeline: int, position: int) -> bool:
        """Say whether the local standby has the WAL of this timeline up to this position.

        A standby that has started during a batch job may stream for hours without accepting a login.
        """
        received = self.server.read_received() or self.copy.read_received()
        return received >= position and self.copy.find_newest_timeline() == timeline

    def find_chance(self) -> str:
        """Say if this standby could be promoted now: ``sole`` (it alone may), ``yes`` (with consent) or ``no``."""
        peer = self.election.peer
        if self.copy.has_other_collation():
            return "no"
        if not self.copy.is_complete() or (peer and peer.primary) or self.election.is_outdated():
            return "no"
        return "sole" if self.copy.is_sole() else "yes" if peer and peer.known and not peer.sole else "no"

    def answer_request(self, request: str) -> str:
        """Carry out a request line of the resource agent or the fence agent, and return the answer line.

        ``chance`` asks if this standby could be promoted, ``standby`` for the peer's WAL position, and ``replaced``
        if the peer has taken over. ``extend`` sends WAL to the peer. ``promote`` and ``fence`` ask for permission.
        After ``demoted`` and ``stopped``, the peer may become promotable again.
        """
        match request.split():
            case ["chance"]:
                return self.find_chance()
            case ["standby"]:
                return self.wal_tail.describe_standby()
            case ["extend", timeline, start, end] if (timeline + start + end).isdecimal():
                agrees = self.wal_tail.send(int(timeline), int(start), int(end))
            case ["replaced"]:
                peer = self.election.peer
                agrees = bool(peer and (peer.primary or peer.sole))
            case ["promote"]:
                agrees = self.allow_promotion()
            case ["fence"]:
                agrees = self.fence_commits()
            case ["demoted", timeline, checkpoint] if timeline.isdecimal() and checkpoint.isdecimal():
                agrees = self.hand_over(int(timeline), int(checkpoint))
            case ["stopped"]:
                agrees = self.give_up_unused()
            case _:
                agrees = False
        return "yes" if agrees else "no"

    def _serve(self, requests: socket.socket) -> None:
        """Answer one request. An agent that has given up has closed its socket, and its request is dropped."""
        with requests.accept()[0] as agent, suppress(ConnectionError, TimeoutError):
            agent.settimeout(REQUEST_S)
            request = agent.recv(200).decode(errors="replace")
            if not select.select([agent], [], [], 0)[0]:
                self.election.listen()
                agent.sendall(f"{self.answer_request(request)}\n".encode())

    def _publish(self, role: Role, *, has_ticket: bool) -> None:
        """Write the state for ``tuchanka status``."""
        report = {
            "complete": role.complete,
            "ticket": has_ticket,
            "why": self.commits.why,
            "blocked": self.commits.blocked,
            "outdated": self.election.is_outdated(),
            "lacks_lease": bool(self.settings.lease_ms) and role.primary and not (role.sole or role.lease_ms),
        }
        if self.host.read_file(self.copy.files.report) != (text := json.dumps(report) + "\n"):
            self.host.replace_file(self.copy.files.report, text)


def run_keeper(settings: Settings, copy: LocalCopy) -> None:
    """Run the daemon pair-keeper, with a Unix socket for the agents, until Corosync ends or SIGTERM arrives."""
    raise_priority(NICE)
    copy.note_unwatched_run()
    keeper = Keeper(settings, copy, Corosync(f"pair-{settings.instance}"), LocalServer(settings))
    with socket.socket(socket.AF_UNIX) as requests:
        Path(copy.files.socket).unlink(missing_ok=True)
        requests.bind(copy.files.socket)
        Path(copy.files.socket).chmod(0o600)
        requests.listen()
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
        try:
            keeper.run(requests)
        except SystemExit:
            if keeper.corosync.coming_members == 2:  # otherwise the node withdraws, and the seal ends the sessions
                keeper.holds.release_all()


def restart_keeper(settings: Settings, copy: LocalCopy, corosync: Corosync) -> None:
    """Restart pair-keeper's unit, and cast its quorum vote meanwhile: a vote that expires resets the node."""
    host, unit = copy.host, f"pair-keeper@{settings.instance}.service"
    end = host.read_clock() + RESTART_S
    with ThreadPoolExecutor(1) as pool:
        failure = pool.submit(host.run_command, ["systemctl", "restart", unit], RESTART_S)
        while not (failure.done() and host.exists(copy.files.report)) and host.read_clock() < end:
            corosync.receive()
            if corosync.coming_members == 1 and host.exists(copy.files.own_vote):
                corosync.cast_vote(vote=True)
            host.wait_for_input(corosync.descriptors, TICK_S / 4)
    if failure.result() or not host.exists(copy.files.report):
        raise OSError(f"{unit} has not restarted; see 'journalctl -t pair-keeper'")


def change_marks(copy: LocalCopy, verb: str, epoch: int = 0) -> Marks:
    """Apply a verb to the files that say which copy of a pair may be promoted, and return their content.

    ``declare`` makes this the only promotable copy as of the counter ``epoch``, and ``resign`` ends that. ``record``
    notes a run outside the cluster. ``show`` writes nothing, and returns what ``record`` would write.
    """
    if verb == "show" and copy.has_unwatched_run():
        epoch = copy.read_epoch() + EPOCH_LEAP
        return replace(copy.read_marks(), epoch=epoch, watched_timeline=0, has_unrecorded_run=True)
    if verb == "record":
        copy.note_unwatched_run()
    elif verb == "declare":
        copy.record_epoch(epoch)
        if copy.is_known():  # after an interruption, a mark beside an old record would pass for lost data
            copy.record_complete()
        copy.set_sole(sole=True)
        copy.record_complete()
    elif verb == "resign" and copy.is_sole():
        copy.record_watched_run(0)
        copy.set_sole(sole=False)
    return copy.read_marks()


def main() -> int:
    """Run the daemon of a synchronous pair, restart it, or show or change its state files; return the status."""
    parser = argparse.ArgumentParser(prog="pair-keeper", description="Keeps one copy of a synchronous pair.")
    parser.add_argument("instance")
    parser.add_argument("verb", nargs="?", choices=("show", "record", "declare", "resign", "restart"))
    parser.add_argument("epoch", nargs="?", type=int, default=0, help="the epoch that declare records")
    arguments = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format=f"{arguments.instance}: %(message)s")
    os.umask(0o022)
    try:
        settings = read_settings(Path(find_settings_file(arguments.instance)).read_text(encoding="utf-8"))
        # An inspection may ask about the data that a recovery has set aside.
        old = f"{settings.data}.old"
        data = old if arguments.verb == "show" and os.environ.get("INSPECTED_DATA") == old else settings.data
        copy = LocalCopy(data, PairFiles(settings.instance), has_failover_slots=settings.failover_slots)
        if arguments.verb == "restart":
            restart_keeper(settings, copy, Corosync(f"restart-{settings.instance}"))
        elif arguments.verb:
            marks = change_marks(copy, arguments.verb, arguments.epoch)
            sys.stdout.write(json.dumps(asdict(marks)) + "\n")
        else:
            run_keeper(settings, copy)
    except (OSError, CorosyncUnavailable) as error:
        LOG.error("%s", error)  # noqa: TRY400 - one line, not a traceback
        return 1
    return 0
