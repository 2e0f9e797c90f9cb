"""Lets a sole primary's commits wait for the copy that is about to replace its peer.

That copy is no candidate yet, so no guarantee of the election depends on it.
"""

import logging

from tuchanka.node.pair.backlog import Backlog
from tuchanka.node.pair.local_copy import LocalCopy
from tuchanka.node.pair.local_server import LocalServer
from tuchanka.node.pair.settings import Settings

LOG = logging.getLogger(__name__)


class Successor:
    """The standby that ``apply`` has named in ``PairFiles.successor``."""

    def __init__(self, settings: Settings, copy: LocalCopy, server: LocalServer) -> None:
        self.settings, self.copy, self.server, self.host = settings, copy, server, copy.host
        self._backlog = Backlog()

    def read_name(self) -> str:
        """Return the successor's name; empty if there is none."""
        return (self.host.read_file(self.copy.files.successor) or "").strip()

    def watch(self, waited_s: float) -> bool:
        """Say whether commits may wait on for a successor. It is given up within the same limits as a peer."""
        if not (name := self.read_name()):
            return False
        look, patience_s = self.server.look(name), self.settings.patience_s
        self._backlog.note(self.host.read_clock(), look, next(iter(look.replicas), None) if look else None)
        is_busy = self._backlog.idle_s <= patience_s and waited_s <= self.settings.max_wait_s
        if waited_s <= patience_s or is_busy:
            return True
        LOG.warning("commits no longer wait for %s, which has not confirmed them for %.1f s", name, waited_s)
        self.forget()
        self.copy.name_standbys("")
        return False

    def forget(self) -> None:
        """Remove the successor's name."""
        self.host.replace_file(self.copy.files.successor, None)
