"""Decides on a pair's primary whether commits wait for the standby."""

import math

from tuchanka.node.pair.backlog import Backlog
from tuchanka.node.pair.election import Election
from tuchanka.node.pair.fallback import Fallback
from tuchanka.node.pair.holds import Holds
from tuchanka.node.pair.lease import Lease
from tuchanka.node.pair.local_server import LocalServer, Look, Replica
from tuchanka.node.pair.settings import Settings
from tuchanka.node.pair.successor import Successor

NO_STANDBY = '"no such standby"'
FIRST_SAFE_RELEASE = {13: 21, 14: 18, 15: 13, 16: 9, 17: 5}
"""In earlier releases, commits don't wait for a moment after each start (SYNC_STANDBY_INIT in syncrep.c)."""
DISCONNECTED_S = 0.5
"""The primary goes on alone when its standby has been disconnected for this long."""
NEAR_S = 0.5
"""Commits wait again only for a standby that confirms WAL within this time."""
PROBE_S = 2.0
RETRY_S, LONGEST_RETRY_S = 0.25, 16.0
FIRST_HOLD_S, LONGEST_HOLD_S = 30.0, 240.0
"""After a standby has flapped, the primary stays alone this long; each further stall doubles the time."""
STABLE_S = 60.0
"""A standby flaps if it blocks commits again within this time after its last stall and hold."""


def is_too_old(version: int) -> bool:
    """Say whether this ``server_version_num`` can acknowledge a commit without the standby after a restart."""
    major, minor = divmod(version, 10000)
    return major < min(FIRST_SAFE_RELEASE) or minor < FIRST_SAFE_RELEASE.get(major, 0)


REFUSAL_S = 0.1
"""A server that is restarting refuses a look within this time."""


class Damping:
    """Keeps the primary alone for a growing time after each stall of a standby that flaps."""

    def __init__(self) -> None:
        self.hold_s, self.until = 0.0, -math.inf

    def note_stall(self, now: float) -> None:
        """Record that the standby has blocked commits; if it flaps, double the time for which it is left out."""
        is_flapping = now < self.until + STABLE_S
        self.hold_s = min(max(2 * self.hold_s, FIRST_HOLD_S), LONGEST_HOLD_S) if is_flapping else 0.0
        self.until = now + self.hold_s


class Commits:
    """One term of a copy as the primary. ``why`` says why commits don't wait, or why they should not."""

    def __init__(
        self, settings: Settings, election: Election, server: LocalServer, lease: Lease, holds: Holds
    ) -> None:
        self.settings, self.election, self.server, self.lease, self.holds = settings, election, server, lease, holds
        self.copy, self.host = election.copy, election.copy.host
        self.fallback, self.damping = Fallback(self.copy, server), Damping()
        self.successor = Successor(settings, self.copy, server)
        self.why = ""
        self.looked_at = -math.inf
        """When the server has last answered or refused; a server that hangs would block the keeper."""
        self.backlog = Backlog()
        self._pair_at, self._retry_s = 0.0, RETRY_S
        self._needs_replay = False
        """Whether commits were blocked although the standby had flushed them, as with ``remote_apply``."""
        self._watched_run: tuple[int | None, int] | None = None
        self._last_look: Look | None = None
        self.idle_look: Look | None = None
        """What the last two turns have both seen, if the standby has all WAL, and no commit waits."""

    @property
    def blocked(self) -> str:
        """Why commits hang although the primary should go on without its standby; empty if they don't."""
        if self.why and self.fallback.longest_wait_s > 2 * self.settings.patience_s and not self.copy.is_sole():
            return f"neither the witness nor pair-keeper on {self.settings.peer} lets the primary go on alone"
        return self.fallback.failure

    def keep_primary(self) -> None:
        """Run one round on a pair's primary: turn synchronous replication off or on, as the standby's state demands.

        Commits stop waiting once the standby is lost or slow and this copy is the only promotable ("sole") one. They
        wait again when the standby has caught up. ``why`` is set to the reason for not waiting.
        """
        self.election.reserved = False
        self.holds.adopt()
        has_left = f"{self.settings.peer} has left the cluster"
        # The claim comes before the look, which takes seconds if the server does not answer.
        if self.copy.is_sole() or self.election.claim(has_left):
            self.commit_alone()
        look = self.look()
        if look and len(look.replicas) == 1 and self._find_namesake(look):
            self.election.ask_receiver_port()
        self.fallback.note_waiters(look)
        standby = self._find_standby(look)
        is_idle = (
            look and standby and look == self._last_look and standby.flushed == look.flushed and not look.waiters
        )
        self._last_look, self.idle_look = look, look if is_idle else None
        # A server that was promoted by hand may lack commits, and a copy without a record may have been sole.
        if self.copy.is_sole() or (self.copy.is_known() and standby):
            self.copy.record_complete()
        self._record_run(look)
        if not self.copy.is_sole():
            self._watch_standby(look)
            return
        if self.successor.watch(self.fallback.longest_wait_s):
            self.fallback.expect_waits()
        else:
            self.fallback.enforce(look)
        if self.election.corosync.members != 2:
            self.why, self.damping = has_left, Damping()
        elif self.host.read_clock() >= self._pair_at:
            self.why = self._find_obstacle(look) or self.pair_again()
            self._pair_at = self.host.read_clock() + self._retry_s

    def look(self) -> Look | None:
        """Query the server's replication state, and return it; ``None`` if the server does not answer.

        Unless commits need not wait, this also suspends the sessions whose commits the standby is slow to confirm.
        """
        began, look = self.host.read_clock(), self.server.look()
        now = self.host.read_clock()
        self.looked_at = now if look or now - began < REFUSAL_S else math.inf
        if look is None:
            self.holds.note_silence(has_peer=self.election.corosync.members == 2)
        elif not (self.copy.is_sole() and self.host.exists(self.copy.files.names)):
            standby = self._find_standby(look)
            self.holds.note_look(look, (standby and standby.flushed) or 0)
        return look

    def commit_alone(self) -> None:
        """Turn synchronous replication off and resume suspended sessions, if this is the only promotable copy."""
        self.backlog = Backlog()
        names, has_left = "" if self.copy.is_sole() else None, self.election.corosync.members != 2
        self.copy.name_standbys(names, successor=self.successor.read_name(), may_rewind=has_left)
        if self.copy.is_sole():
            self.holds.release_all()
            self.lease.admit_clients()

    def pair_again(self) -> str:
        """Return to synchronous replication once the standby has every commit; return why that failed, or empty."""
        why = self._make_commits_wait() or self._confirm_standby()
        self.server.close_probe()
        if why:
            self.commit_alone()
            return why
        self.election.give_up_sole(f"{self.settings.peer} has every commit")
        if self.successor.read_name() == self.settings.peer:
            self.successor.forget()
        self._retry_s, self._needs_replay = RETRY_S, False
        return ""

    def see_probe_wait(self, pid: int) -> bool:
        """Name a nonexistent synchronous standby, and say whether the test commit of backend ``pid`` then waits."""
        self.fallback.expect_waits()
        self.copy.name_standbys(NO_STANDBY)

        def is_waiting() -> bool:
            if self.server.has_probe_returned():
                self.server.start_probe()
            look = self.server.look()
            return look is not None and pid in dict(look.waiters)

        return self.server.start_probe() and self.election.wait_for(is_waiting, PROBE_S)

    def wait_for_standby(self, seconds: float) -> int | None:
        """Wait until the standby has the primary's present LSN, and return it; ``None`` on a timeout or loss."""
        mark, corosync = self.server.look(), self.election.corosync
        if mark is None:
            return None

        def has_arrived() -> bool:
            standby = self._find_standby(self.look())
            if standby is None:
                return False
            return (standby.replayed if self._needs_replay else standby.flushed or 0) >= mark.flushed

        has_ended = self.election.wait_for(lambda: corosync.members != 2 or has_arrived(), seconds, every_s=0.02)
        return mark.flushed if has_ended and corosync.members == 2 else None

    def _make_commits_wait(self) -> str:
        """Turn synchronous replication back on; return why commits do not wait for the standby yet, or "".

        Commits wait when the checkpointer has read the setting, whatever pg_stat_replication shows. So a probe commit
        has to return first, and then has to be seen waiting. Source: PostgreSQL, SyncRepUpdateSyncStandbysDefined.
        """
        pid = self.server.commit_probe()
        if pid and self.wait_for_standby(NEAR_S) is None:
            return f"{self.settings.peer} is catching up"
        self._retry_s = min(2 * self._retry_s, LONGEST_RETRY_S)
        if not pid:
            return "a test commit does not return"
        if not self.see_probe_wait(pid):
            if error := self.server.find_file_error():
                return error
            self._retry_s = min(self._retry_s, PROBE_S)  # a checkpoint ends by itself, and no commit has waited
            return "the checkpointer does not reload settings"
        self.copy.name_standbys(None)
        return ""

    def _confirm_standby(self) -> str:
        """Ask the peer's pair-keeper to confirm the primary's LSN; return why it may lack a commit, or ""."""
        peer = self.settings.peer
        role = self.election.peer  # before the LSN: data that is replaced later has not caught up
        if role is None:
            return f"pair-keeper does not answer on {peer}"
        position = self.wait_for_standby(self.settings.patience_s)
        if position is None:
            self.damping.note_stall(self.host.read_clock())
            return f"{peer} has not confirmed its WAL"
        self.election.begin_epoch()
        if not self.election.ask_peer("confirmed", self.copy.find_newest_timeline(), position, role.data):
            return f"pair-keeper on {peer} has not confirmed the standby's WAL"
        return ""

    def _find_obstacle(self, look: Look | None) -> str:
        """Return why the primary cannot return to synchronous replication now; empty if it can try."""
        peer = self.settings.peer
        if look is None:
            return "pair-keeper cannot query the primary"
        if is_too_old(look.version):
            return "PostgreSQL needs a minor release from May 2025 or later"
        if self._find_standby(look) is None:
            return self._find_namesake(look) or f"{peer} is not streaming"
        if self.host.read_clock() < self.damping.until:
            return f"{peer} has blocked commits repeatedly, and is left out for {self.damping.hold_s:g} s"
        if self.election.peer is None:
            return f"pair-keeper does not answer on {peer}"
        is_overridden = self.server.find_names_source() != self.copy.files.names
        return self.fallback.failure or ("synchronous_standby_names is overridden" if is_overridden else "")

    def _watch_standby(self, look: Look | None) -> None:
        """Turn synchronous replication off if the standby is lost or slow, once it can no longer be promoted.

        ``look`` is the primary's replication state. While a foreign replica uses the standby's name, all commits are
        blocked, so that it can't confirm them.
        """
        self.fallback.expect_waits()
        namesake = self._find_namesake(look) if look else ""
        self.copy.name_standbys(NO_STANDBY if namesake else None)
        backlog = self.backlog
        backlog.note(self.host.read_clock(), look, self._find_standby(look))
        waited_s = max(backlog.unflushed_s, self.fallback.longest_wait_s)
        self.why = namesake or self._find_reason_to_go_alone(look, waited_s)
        if not self.why or not self.election.become_sole(self.why):
            return
        self.commit_alone()
        if waited_s > self.settings.patience_s:
            self.damping.note_stall(self.host.read_clock())
            self._needs_replay = backlog.awaits_replay or look is None

    def _find_reason_to_go_alone(self, look: Look | None, waited_s: float) -> str:
        """Return why the primary should stop waiting for its standby; empty if it should keep waiting."""
        peer, role = self.settings.peer, self.election.peer
        if self.election.corosync.members == 1:
            return f"{peer} has left the cluster"
        if not self.copy.is_known():
            return "this node has no record of the pair"
        if role and not role.complete:
            return f"the data on {peer} is new, and has not caught up"
        if look and look.standby_names not in {self.settings.standby_names, NO_STANDBY}:
            return "synchronous_standby_names is overridden"
        is_disconnected = look is not None and self._find_standby(look) is None
        # Without the witness, a standby that is shutting down has to consent before its keeper and its vote leave.
        if is_disconnected and (waited_s > DISCONNECTED_S or not self.election.corosync.has_vote()):
            return f"{peer} is not streaming"
        return self._judge_wait(waited_s)

    def _judge_wait(self, waited_s: float) -> str:
        """Return why a commit's wait of ``waited_s`` for a connected standby is too long; empty if it may go on."""
        settings = self.settings
        if waited_s <= settings.patience_s:
            return ""
        if self.backlog.idle_s > settings.patience_s:
            return f"{settings.peer} has not confirmed commits for {waited_s:.1f} s"
        if waited_s > settings.max_wait_s:
            return f"{settings.peer} is {waited_s:.1f} s behind, which synchronous.max_wait does not allow"
        return ""

    def _find_standby(self, look: Look | None) -> Replica | None:
        """Return the peer's row in the replication state ``look``, if it streams and no replica shares its name."""
        if look is None or self._find_namesake(look):
            return None
        return next((replica for replica in look.replicas if replica.flushed is not None), None)

    def _find_namesake(self, look: Look) -> str:
        """Return a message if a foreign replica in ``look``, the primary's state, uses the peer's name; else "".

        PostgreSQL would take it for the synchronous standby. The peer announces the port of its own WAL receiver;
        without that, only a second replica is noticed.
        """
        role = self.election.last_peer
        if role is None:
            strangers = list(look.replicas[1:])
        else:
            strangers = [replica for replica in look.replicas if replica.port != role.receiver_port]
        for stranger in strangers:
            return f"an unknown replica at {stranger.address}:{stranger.port} uses the name {self.settings.peer}"
        return ""

    def _record_run(self, look: Look | None) -> None:
        """Store the timeline that this primary writes under pair-keeper, unless it was promoted by hand.

        ``look`` is the primary's replication state, or ``None`` if the server did not answer.
        """
        recorded = self.copy.read_watched_run()
        if recorded == self._watched_run and recorded[1] == self.copy.read_start_time():
            return
        timeline = self.copy.find_newest_timeline()
        if self.copy.is_sole() or recorded[0] in {None, timeline} or self._find_standby(look):
            self.copy.record_watched_run(timeline)
            self._watched_run = self.copy.read_watched_run()
