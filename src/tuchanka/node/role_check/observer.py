"""Finds out the role of the node's server, from PostgreSQL, Corosync and Pacemaker."""

import json
import re
import subprocess
import time
from typing import NoReturn

from tuchanka.node.corosync import Quorum
from tuchanka.node.role_check.answers import Role
from tuchanka.node.session import Session

EVERY_S = 0.1
SOON_S, SOON_FOR_S = 0.02, 10.0
"""A promotion may follow when a standby stops streaming, so the observer then looks more often for a while."""
FRESH_S = 1.0
"""A node that has not heard from its server and from Corosync for so long is not sure."""
LOCATE_S = 5.0
ROLE = """\
select pg_is_in_recovery(),
  case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_lsn() end - '0/0',
  (select coalesce(json_object_agg(application_name, sync_state), '{}') from pg_stat_replication
    where state = 'streaming'),
  exists (select from pg_stat_wal_receiver where status = 'streaming')"""


class Observer:
    """Looks at the server ten times a second in one thread, so that no request waits for a program that hangs."""

    def __init__(self, instance: str, node: str, session: Session) -> None:
        self._instance, self._node, self._session = instance, node, session
        self._quorum = Quorum()
        self._seen = (0.0, Role())
        self._is_promoted = False
        self._streamed_at = -SOON_FOR_S

    @property
    def role(self) -> Role:
        """The last role that was seen, if that is fresh."""
        since, role = self._seen
        return role if time.monotonic() - since < FRESH_S else Role()

    def look(self) -> None:
        """Update ``role`` once."""
        self._seen = (time.monotonic(), self._find_role())

    def observe(self) -> NoReturn:
        """Keep ``role`` up to date."""
        while True:
            self.look()
            is_awaited = not self._is_promoted and EVERY_S / 2 < time.monotonic() - self._streamed_at < SOON_FOR_S
            time.sleep(SOON_S if is_awaited else EVERY_S)

    def _find_role(self) -> Role:
        row = self._session.ask(ROLE, prepare=True)
        is_quorate = self._quorum.is_quorate()
        is_primary = bool(row and row[0] == "f")
        # Pacemaker is asked once for each time as a primary: a server that was promoted by hand is never confirmed.
        self._is_promoted = is_primary and is_quorate and (self._is_promoted or self._ask_pacemaker())
        if not row:
            return Role()
        if row[3] == "t":
            self._streamed_at = time.monotonic()
        if is_primary:
            return Role("primary", self._is_promoted, int(row[1]), json.loads(row[2]))
        return Role("replica", is_quorate, int(row[1] or 0))

    def _ask_pacemaker(self) -> bool:
        locate = ["crm_resource", "--locate", f"--resource={self._instance}-clone"]
        try:
            said = subprocess.run(locate, capture_output=True, text=True, timeout=LOCATE_S, check=False).stdout
        except subprocess.TimeoutExpired:
            return False
        return re.findall(r"running on: (\S+) (?:Promoted|Master)", said) == [self._node]
