"""Keeps the quorum of a lone node that has the sole copy of every instance, whatever happens to the witness.

sbd resets a node that loses its quorum, and corosync-qdevice withdraws its vote as soon as the witness is silent. So
the keeper ends corosync-qdevice, and casts that vote itself until the other node is back. The other node can get the
witness's vote meanwhile, but it has no ticket, so no copy there can be promoted.
"""

import logging
import os
import signal
import subprocess
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from tuchanka.stacks.pacemaker.pair.corosync import Corosync, find_qdevice
from tuchanka.stacks.pacemaker.pair.local_copy import replace_file
from tuchanka.stacks.pacemaker.pair.settings import PairFiles, Settings

LOG = logging.getLogger(__name__)
SETTLE_S = 2.0
SYSTEMCTL_S = 5.0
STEP_ASIDE = signal.SIGUSR2
"""Ends corosync-qdevice before it can withdraw its vote; a drop-in tells systemd that this is no failure."""


class OwnVote:
    """The vote of one node. The keeper of the cluster's first instance casts it."""

    def __init__(self, settings: Settings, corosync: Corosync, files: PairFiles) -> None:
        self.corosync, self._mark = corosync, files.own_vote
        is_first = settings.all_instances[:1] == (settings.instance,)
        self._sole_marks = [Path(replace(files, instance=name).sole) for name in settings.all_instances if is_first]
        # A peer that starts while it is still shut out must not get the witness's vote.
        self._delay_s = settings.reset_s + SETTLE_S
        self._qdevice, self._since = 0, time.monotonic()

    def keep_quorum(self) -> None:
        """Cast the vote while the node is alone and sole, and give the task back to corosync-qdevice afterwards."""
        is_alone = (
            self.corosync.coming_members == 1 and bool(self._sole_marks) and all(map(Path.exists, self._sole_marks))
        )
        if not is_alone:
            self._since = time.monotonic()
            if Path(self._mark).exists():
                self._give_back()
            return
        qdevice = find_qdevice()
        if qdevice and qdevice != self._qdevice:
            self._qdevice, self._since = qdevice, time.monotonic()
        if qdevice and time.monotonic() > self._since + self._delay_s:
            replace_file(self._mark, "")
            with suppress(ProcessLookupError):
                os.kill(qdevice, STEP_ASIDE)
            self._since = time.monotonic()
            LOG.info("this node keeps its quorum without the witness until the other node is back")
        if not qdevice and Path(self._mark).exists():
            self.corosync.cast_vote(vote=True)

    def _give_back(self) -> None:
        self.corosync.cast_vote(vote=False)
        try:
            subprocess.run(["systemctl", "start", "--no-block", "corosync-qdevice"], check=True, timeout=SYSTEMCTL_S)
        except subprocess.SubprocessError as error:
            LOG.warning("cannot start corosync-qdevice, and tries again: %s", error)
        else:
            replace_file(self._mark, None)
