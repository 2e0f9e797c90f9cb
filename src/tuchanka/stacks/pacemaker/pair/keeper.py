"""The program pair-keeper: ``INSTANCE`` runs the keeper; ``INSTANCE VERB`` reads or sets the marks without Corosync.

This module and all that it imports are installed on the nodes, and run there with the standard library alone.
If the keeper hangs or ends, its node neither becomes sole nor stops being sole: commits wait, and none is lost.
"""

import argparse
import json
import logging
import os
import select
import socket
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

from tuchanka.node_session import Session
from tuchanka.node_systemd import notify_systemd
from tuchanka.stacks.pacemaker.pair.commits import Commits
from tuchanka.stacks.pacemaker.pair.corosync import Corosync, CorosyncUnavailable
from tuchanka.stacks.pacemaker.pair.election import Election, Role
from tuchanka.stacks.pacemaker.pair.local_copy import LocalCopy, read_file, replace_file
from tuchanka.stacks.pacemaker.pair.own_vote import OwnVote
from tuchanka.stacks.pacemaker.pair.settings import PairFiles, Settings, find_settings_file, read_settings

LOG = logging.getLogger(__name__)
TICK_S = 0.2
REQUEST_S = 1.0
PROMOTE_S = 4.0
NFT_S = 2.0
FOLLOWS_S = 30.0
"""A primary that was to be fenced has been reset by then, and a promotion that was allowed has begun."""
STREAMS = "select 1 from pg_stat_wal_receiver where status = 'streaming'"
RECEIVED = "select greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0' where pg_is_in_recovery()"
SHUT_OUT = """\
table inet tuchanka-pair {{
    set fenced {{ type ipv4_addr; flags timeout; }}
    chain in {{ type filter hook input priority 0; }}
    chain out {{ type filter hook output priority 0; }}
}}
flush table inet tuchanka-pair
flush set inet tuchanka-pair fenced
add rule inet tuchanka-pair in ip saddr @fenced udp dport 5405 drop
add rule inet tuchanka-pair out ip daddr @fenced udp dport 5405 drop
add element inet tuchanka-pair fenced {{ {address} timeout {seconds}s }}
"""


class Keeper:
    """Runs the election and the primary's commits, and answers the resource agent and the fence agent."""

    def __init__(self, settings: Settings, copy: LocalCopy, corosync: Corosync) -> None:
        self.settings, self.copy, self.corosync = settings, copy, corosync
        self.session = Session(settings.sockets, settings.port, "pair-keeper")
        self.election = Election(corosync, copy, self.has_received)
        self.commits = Commits(settings, self.election, self.session)
        self.own_vote = OwnVote(settings, corosync, copy.files)
        self._unused_timeline = 0
        """The timeline of a standby that became sole for its promotion, until that promotion."""
        self._follows_since = time.monotonic()

    def run(self, requests: socket.socket) -> None:
        """Work until Corosync ends, which raises ``CorosyncUnavailable``."""
        while True:
            self.election.listen()
            self.take_turn()
            notify_systemd(b"WATCHDOG=1")
            if requests.fileno() in select.select([requests.fileno(), *self.corosync.descriptors], [], [], TICK_S)[0]:
                self._serve(requests)

    def take_turn(self) -> None:
        """Do what the present state asks for."""
        if not self.copy.is_sole():
            self.copy.name_standbys(None)
        if self.copy.is_primary():
            self._unused_timeline = 0
            self._follows_since = time.monotonic()
            self.commits.keep_primary()
        else:
            self.commits.forget_primary()
            self.follow_primary()
            self.session.close()
            if self.corosync.members == 1 and self.copy.find_postmaster():
                self.election.reserve(f"{self.settings.peer} has left the cluster")
        role = self.election.announce_role()
        self.own_vote.keep_quorum()
        self.election.renew_ticket()
        self.election.mark_preference()
        self._publish(role)

    def follow_primary(self) -> None:
        """Give up the mark of a standby that keeps streaming: the primary has everything that this copy has."""
        peer = self.election.peer
        if not (peer and peer.primary and self.copy.is_sole() and self.session.ask(STREAMS)):
            self._follows_since = time.monotonic()
        elif time.monotonic() > self._follows_since + FOLLOWS_S:
            self.election.give_up_sole(f"this copy streams from {self.settings.peer}")

    def allow_promotion(self) -> bool:
        """Become sole, and let commits return from the first moment after the promotion."""
        election, was_used = self.election, self.copy.is_sole() and not self.election.reserved

        def is_decided() -> bool:
            is_hopeless = self.corosync.members == 1 and election.ticket is None
            return election.become_sole("this copy is being promoted") or is_hopeless

        election.wait_for(is_decided, PROMOTE_S, every_s=0.05)
        if not (self.copy.is_sole() and self.copy.is_complete()):
            LOG.warning("waiting for %s: this copy may lack acknowledged commits", self.settings.peer)
            return False
        election.reserved, self._follows_since = False, time.monotonic()
        self._unused_timeline = self._unused_timeline if was_used else self.copy.find_newest_timeline()
        self.commits.commit_alone()
        return True

    def fence_commits(self) -> bool:
        """Say whether the peer can no longer acknowledge a commit; keep it out of Corosync until its reset then.

        A peer that came back alive after its fencing would be taken for a second primary.
        """
        if not self.election.claim(f"{self.settings.peer} has left the cluster"):
            return False
        self.election.reserved = False
        rules = SHUT_OUT.format(address=self.settings.peer_address, seconds=self.settings.reset_s)
        try:
            subprocess.run(["nft", "-f", "-"], input=rules.encode(), check=True, timeout=NFT_S)
        except (OSError, subprocess.SubprocessError) as error:
            LOG.warning("cannot keep %s out of the cluster until its reset: %s", self.settings.peer, error)
        return True

    def hand_over(self, timeline: int, checkpoint: int) -> bool:
        """After a clean shutdown of a sole primary, give up the mark if the standby has the shutdown checkpoint."""
        may = self.copy.is_sole() and not self.copy.is_primary() and self.corosync.members == 2
        if may and self.election.ask_peer("received", timeline, checkpoint + 1):
            self.election.give_up_sole(f"{self.settings.peer} has all WAL of the stopped primary")
        return not self.copy.is_sole()

    def give_up_unused(self) -> bool:
        """After a failed promotion and a stop, give up the mark under which nothing was committed."""
        is_stopped = self._unused_timeline and self.corosync.members == 2 and not self.copy.find_postmaster()
        if is_stopped and self.copy.is_sole() and self._unused_timeline == self.copy.find_newest_timeline():
            self.election.give_up_sole("this copy was not promoted")
        return not self.copy.is_sole()

    def has_received(self, timeline: int, position: int) -> bool:
        """Say whether the local standby has the WAL of this timeline up to this position."""
        row = self.session.ask(RECEIVED)
        return bool(row and row[0] and int(row[0]) >= position and self.copy.find_newest_timeline() == timeline)

    def find_chance(self) -> str:
        """Return ``sole`` or ``yes`` if this standby would be allowed a promotion now, and ``no`` otherwise."""
        peer = self.election.peer
        if not self.copy.is_complete() or (peer and peer.primary):
            return "no"
        return "sole" if self.copy.is_sole() else "yes" if peer and peer.known and not peer.sole else "no"

    def answer_request(self, request: str) -> str:
        """Return the answer to one line of an agent."""
        match request.split():
            case ["chance"]:
                return self.find_chance()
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

    def _publish(self, role: Role) -> None:
        """Write the state for ``tuchanka status``."""
        report = {"complete": role.complete, "ticket": self.election.has_ticket(), "why": self.commits.why}
        if read_file(self.copy.files.report) != (text := json.dumps(report) + "\n"):
            replace_file(self.copy.files.report, text)


def run_keeper(settings: Settings, copy: LocalCopy) -> None:
    """Run the keeper until Corosync ends."""
    copy.flush_marks()
    keeper = Keeper(settings, copy, Corosync(f"pair-{settings.instance}"))
    with socket.socket(socket.AF_UNIX) as requests:
        Path(copy.files.socket).unlink(missing_ok=True)
        requests.bind(copy.files.socket)
        Path(copy.files.socket).chmod(0o600)
        requests.listen()
        keeper.run(requests)


def main() -> int:
    """Run the program, and return its exit status."""
    parser = argparse.ArgumentParser(prog="pair-keeper", description="Keeps one copy of a synchronous pair.")
    parser.add_argument("instance")
    parser.add_argument("verb", nargs="?", choices=("show", "declare", "resign"))
    arguments = parser.parse_args()
    logging.basicConfig(level=logging.INFO, format=f"{arguments.instance}: %(message)s")
    os.umask(0o022)
    try:
        settings = read_settings(Path(find_settings_file(arguments.instance)).read_text(encoding="utf-8"))
        copy = LocalCopy(settings.data, PairFiles(settings.instance))
        match arguments.verb:
            case "show":
                marks = {"sole": copy.is_sole(), "complete": copy.is_complete(), "known": copy.is_known()}
                sys.stdout.write(json.dumps(marks) + "\n")
            case "declare":
                copy.set_sole(sole=True)
                copy.record_complete()
            case "resign":
                copy.set_sole(sole=False)
            case _:
                run_keeper(settings, copy)
    except (OSError, CorosyncUnavailable) as error:
        LOG.error("%s", error)  # noqa: TRY400 - one line, not a traceback
        return 1
    return 0
