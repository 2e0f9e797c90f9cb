"""Keeps the quorum of a lone node that has the sole copy of every instance, whatever happens to the witness.

sbd resets a node that loses its quorum, and corosync-qdevice withdraws its vote as soon as the witness is silent. So
the keeper ends corosync-qdevice, and casts that vote itself until the other node is back. The other node can get the
witness's vote meanwhile, but it has no ticket, so no copy there can be promoted.
"""

import logging
import signal
from dataclasses import replace

from tuchanka.node.corosync import Corosync
from tuchanka.node.pair.host import Host
from tuchanka.node.pair.settings import PairFiles, Settings

LOG = logging.getLogger(__name__)
SETTLE_S = 2.0
SYSTEMCTL_S = 5.0
STEP_ASIDE = signal.SIGUSR2
"""Ends corosync-qdevice before it can withdraw its vote; a drop-in tells systemd that this is no failure."""


class OwnVote:
    """The vote of one node. The keeper of the cluster's first instance casts it."""

    def __init__(self, settings: Settings, corosync: Corosync, files: PairFiles, host: Host) -> None:
        self.corosync, self.host, self._mark = corosync, host, files.own_vote
        is_first = settings.all_instances[:1] == (settings.instance,)
        self._sole_marks = [replace(files, instance=name).sole for name in settings.all_instances if is_first]
        # A peer that starts while it is still shut out must not get the witness's vote.
        self._delay_s = settings.reset_s + SETTLE_S
        self._qdevice, self._since = 0, self.host.read_clock()

    def keep_quorum(self) -> None:
        """Cast the vote while the node is alone and sole, and give the task back to corosync-qdevice afterwards."""
        is_alone = (
            self.corosync.coming_members == 1
            and bool(self._sole_marks)
            and all(map(self.host.exists, self._sole_marks))
        )
        if not is_alone:
            self._since = self.host.read_clock()
            if self.host.exists(self._mark):
                self._give_back()
            return
        qdevice = self.host.find_qdevice()
        if qdevice and qdevice != self._qdevice:
            self._qdevice, self._since = qdevice, self.host.read_clock()
        if qdevice and self.host.read_clock() > self._since + self._delay_s:
            self.host.replace_file(self._mark, "")
            self.host.send_signal(qdevice, STEP_ASIDE)
            self._since = self.host.read_clock()
            LOG.info("this node keeps its quorum without the witness until the other node is back")
        if not qdevice and self.host.exists(self._mark):
            self.corosync.cast_vote(vote=True)

    def _give_back(self) -> None:
        self.corosync.cast_vote(vote=False)
        if error := self.host.run_command(["systemctl", "start", "--no-block", "corosync-qdevice"], SYSTEMCTL_S):
            LOG.warning("cannot start corosync-qdevice, and tries again: %s", error)
        else:
            self.host.replace_file(self._mark, None)
