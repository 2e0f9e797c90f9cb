"""Decides on a pair's primary whether commits wait for the standby."""

import time
from contextlib import closing
from dataclasses import dataclass

from tuchanka.node_session import Session
from tuchanka.stacks.pacemaker.pair.election import Election
from tuchanka.stacks.pacemaker.pair.settings import Settings

LOOK = """\
select pg_current_wal_flush_lsn() - '0/0',
  (select max(flush_lsn - '0/0') from pg_stat_replication
    where application_name = '{peer}' and state in ('streaming', 'stopping')),
  current_setting('synchronous_standby_names'), current_setting('server_version_num')
where not pg_is_in_recovery()"""
SOURCE = "select sourcefile from pg_settings where name = 'synchronous_standby_names'"
PROBE = "select pg_backend_pid(), pg_logical_emit_message(true, 'tuchanka', '')"
"""A commit that waits for the standby like any other, and changes no table."""
PROBE_WAITS = "select 1 from pg_stat_activity where pid = {pid} and wait_event = 'SyncRep'"
NO_STANDBY = '"no such standby"'
FIRST_SAFE_RELEASE = {13: 21, 14: 18, 15: 13, 16: 9, 17: 5}
"""In earlier releases, commits don't wait for a moment after each start (SYNC_STANDBY_INIT in syncrep.c)."""
DISCONNECTED_S = 0.5
NEAR_S = 0.5
"""Commits wait again only for a standby that confirms WAL within this time."""
PROBE_S = 2.0
RETRY_S, LONGEST_RETRY_S = 0.25, 16.0


@dataclass(frozen=True, slots=True)
class Look:
    """The WAL that the primary has flushed, the WAL that a streaming standby has, and the server's settings."""

    flushed: int
    confirmed: int | None
    standby_names: str
    version: int

    @property
    def is_too_old(self) -> bool:
        """Whether the release can acknowledge a commit without the standby after a restart."""
        major, minor = divmod(self.version, 10000)
        return major < min(FIRST_SAFE_RELEASE) or minor < FIRST_SAFE_RELEASE.get(major, 0)


class Commits:
    """The primary's side of a pair. ``why`` says why commits don't wait, or why they should not."""

    def __init__(self, settings: Settings, election: Election, session: Session) -> None:
        self.settings, self.election, self.copy, self.session = settings, election, election.copy, session
        self.why = ""
        self._unconfirmed: tuple[float, int] | None = None
        self._pair_at, self._retry_s = 0.0, RETRY_S

    def keep_primary(self) -> None:
        """Go on alone if the standby is lost, and pair again when the standby has caught up."""
        self.copy.record_complete()
        self.election.reserved = False
        if not self.copy.is_sole():
            self.why = self._find_reason_to_go_alone()
            if not self.why or not self.election.become_sole(self.why):
                return
        self.commit_alone()
        if self.election.corosync.members != 2:
            self.why = f"{self.settings.peer} has left the cluster"
        elif time.monotonic() >= self._pair_at:
            self.why = self.pair_again()
            self._pair_at = time.monotonic() + self._retry_s

    def forget_primary(self) -> None:
        """Forget what was seen of a server that is no longer a primary."""
        self.why, self._unconfirmed, self._pair_at, self._retry_s = "", None, 0.0, RETRY_S

    def commit_alone(self) -> None:
        """Let commits return without the standby. Only the sole copy may."""
        self._unconfirmed = None
        self.copy.name_standbys("" if self.copy.is_sole() else None)

    def pair_again(self) -> str:
        """Make commits wait, and give up the mark when the standby has every commit; return why not, if not.

        Commits wait when the checkpointer has read the setting, whatever pg_stat_replication shows. So a probe commit
        has to return first, and then has to be seen waiting. Source: PostgreSQL, SyncRepUpdateSyncStandbysDefined.
        """
        if obstacle := self._find_obstacle():
            return obstacle
        with closing(Session(self.settings.sockets, self.settings.port, "pair-keeper")) as probe:
            returned = probe.ask(PROBE)
            if returned and not self.wait_for_standby(NEAR_S):
                return f"{self.settings.peer} is catching up"
            self._retry_s = min(2 * self._retry_s, LONGEST_RETRY_S)
            waits = bool(returned and self.see_probe_wait(probe, int(returned[0])))
        self.copy.name_standbys(None if waits else "")
        standby = self.election.peer  # before the position: data that is replaced later has not caught up
        position = waits and self.wait_for_standby(self.settings.patience_s)
        if (
            standby
            and position
            and self.election.ask_peer("confirmed", self.copy.find_newest_timeline(), position, standby.data)
        ):
            self.election.give_up_sole(f"{self.settings.peer} has every commit")
            self._retry_s = RETRY_S
            return ""
        self.commit_alone()
        return (
            f"{self.settings.peer} has not confirmed its WAL"
            if waits
            else "the checkpointer does not reload settings"
        )

    def see_probe_wait(self, probe: Session, pid: int) -> bool:
        """Name a standby that does not exist, and say whether a commit then waits."""
        self.copy.name_standbys(NO_STANDBY)

        def is_waiting() -> bool:
            if probe.receive(0) is not None:
                probe.send(PROBE)
            return bool(self.session.ask(PROBE_WAITS.format(pid=pid)))

        return probe.send(PROBE) and self.election.wait_for(is_waiting, PROBE_S)

    def wait_for_standby(self, seconds: float) -> int:
        """Note the primary's position, and return it once the standby has flushed that much; 0 after the deadline."""
        mark, corosync = self._look(), self.election.corosync
        if mark is None:
            return 0

        def has_ended() -> bool:
            look = self._look()
            return corosync.members != 2 or bool(look and (look.confirmed or 0) >= mark.flushed)

        return (
            mark.flushed if self.election.wait_for(has_ended, seconds, every_s=0.02) and corosync.members == 2 else 0
        )

    def _find_obstacle(self) -> str:
        look, peer = self._look(), self.settings.peer
        if look is None:
            return "the primary does not answer"
        if look.is_too_old:
            return "PostgreSQL needs a minor release from May 2025 or later"
        if look.confirmed is None:
            return f"{peer} is not streaming"
        if self.election.peer is None:
            return f"pair-keeper does not answer on {peer}"
        if self.session.ask(SOURCE) != [self.copy.files.names]:
            return "synchronous_standby_names is overridden, or the configuration cannot be reloaded"
        return ""

    def _find_reason_to_go_alone(self) -> str:
        """Return why the standby must not be promoted any more; a server that does not answer gives no reason."""
        peer, role, now = self.settings.peer, self.election.peer, time.monotonic()
        if self.election.corosync.members == 1:
            return f"{peer} has left the cluster"
        if role and not role.complete:
            return f"the data on {peer} is new, and has not caught up"
        look = self._look()
        if look and look.standby_names not in {self.settings.standby_names, NO_STANDBY}:
            return "synchronous_standby_names is overridden"
        confirmed = (look and look.confirmed) or 0
        if look is None or confirmed >= look.flushed:
            self._unconfirmed = None
            return ""
        if self._unconfirmed is None or confirmed >= self._unconfirmed[1]:
            self._unconfirmed = (now, look.flushed)
        waited_s = now - self._unconfirmed[0]
        if look.confirmed is None:
            return f"{peer} is not streaming" if waited_s > DISCONNECTED_S else ""
        return f"{peer} has not confirmed commits for {waited_s:.1f} s" if waited_s > self.settings.patience_s else ""

    def _look(self) -> Look | None:
        row = self.session.ask(LOOK.format(peer=self.settings.peer))
        return Look(int(row[0]), int(row[1]) if row[1] else None, row[2], int(row[3])) if row else None
