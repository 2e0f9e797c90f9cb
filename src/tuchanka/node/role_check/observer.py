"""Finds out the role of the node's server, from PostgreSQL, Corosync and Pacemaker."""

import json
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from tuchanka.node.pair.corosync import Quorum
from tuchanka.node.postgres.streaming import STREAMS
from tuchanka.node.role_check.answers import Role
from tuchanka.node.session import Session

EVERY_S = 0.1
SOON_S, SOON_FOR_S = 0.02, 10.0
"""A promotion may follow when a standby stops streaming, so the observer then looks more often for a while."""
LOCATE_S = 5.0
PROMOTING, PROMOTING_S = "/run/tuchanka/{}.promoting", 5.0
"""The resource agent writes this file when a switchover has passed all checks, just before the promotion."""
ROLE = f"""\
select pg_is_in_recovery(),
  case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_lsn() end - '0/0',
  (select coalesce(json_object_agg(application_name, sync_state), '{{}}') from pg_stat_replication
    where state = 'streaming'),
  {STREAMS}"""  # noqa: S608 - constants


class Observer:
    """Looks at the server ten times a second, in a process that answers no request and so may hang."""

    def __init__(self, instance: str, node: str, session: Session) -> None:
        self._instance, self._node, self._session = instance, node, session
        self._quorum = Quorum()
        self._is_promoted = False
        self._streamed_at = -SOON_FOR_S

    def observe(self) -> Iterator[tuple[float, Role]]:
        """Poll the server forever, and yield the monotonic time at which each poll began, with the role found."""
        while True:
            yield time.monotonic(), self._find_role()
            is_awaited = not self._is_promoted and EVERY_S / 2 < time.monotonic() - self._streamed_at < SOON_FOR_S
            time.sleep(SOON_S if is_awaited else EVERY_S)

    def _find_role(self) -> Role:
        """Query the local server and Corosync, and return the server's role; its name is empty without an answer.

        The role is confirmed only with quorum, and that of a primary only if Pacemaker has promoted it.
        """
        row = self._session.ask(ROLE, prepare=True)
        quorum = self._quorum.is_quorate()
        is_quorate, is_inquorate = quorum is True, quorum is False
        is_primary = bool(row and row[0] == "f")
        # Pacemaker is asked once for each time as a primary: a server that was promoted by hand is never confirmed.
        self._is_promoted = is_primary and is_quorate and (self._is_promoted or self._confirm_promotion())
        if not row:
            return Role(is_inquorate=is_inquorate, is_rejecting=self._session.is_rejected)
        if row[3] == "t":
            self._streamed_at = time.monotonic()
        if is_primary:
            return Role("primary", self._is_promoted, int(row[1]), json.loads(row[2]), is_inquorate)
        return Role("replica", is_quorate, int(row[1] or 0))

    def _confirm_promotion(self) -> bool:
        """Say whether the promotion was Pacemaker's; its agent says so sooner than Pacemaker has recorded it."""
        with suppress(FileNotFoundError):
            if abs(time.time() - Path(PROMOTING.format(self._instance)).stat().st_mtime) < PROMOTING_S:
                return True
        return self._ask_pacemaker()

    def _ask_pacemaker(self) -> bool:
        """Say whether Pacemaker has promoted the instance on this node, and on no other."""
        locate = ["crm_resource", "--locate", f"--resource={self._instance}-clone"]
        try:
            done = subprocess.run(locate, capture_output=True, encoding="utf-8", timeout=LOCATE_S, check=False)
        except subprocess.TimeoutExpired:
            return False
        return re.findall(r"running on: (\S+) (?:Promoted|Master)", done.stdout) == [self._node]
