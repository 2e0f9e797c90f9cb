"""A finding is one thing that is wrong with a cluster. ``health.list_findings`` makes the list of them. Pure."""

import re
from dataclasses import dataclass

COMMAND = re.compile(
    r"'((?:tuchanka|pcs|patronictl|etcdctl|stonith_admin|journalctl|systemctl|SELECT|ALTER) [^'\n]+)'(?!\w)"
)
"""A command that a text suggests."""


@dataclass(frozen=True, slots=True)
class Finding:
    """``text`` is the line of ``status``, with its remedy. An advisory finding stops no planned work.

    The finding explains those ``alarms`` that are ``about`` this node, instance, copy or VIP; without ``about``, it
    explains them for the whole cluster.
    """

    text: str
    alarms: tuple[str, ...] = ()
    about: str = ""
    is_advisory: bool = False

    def explains(self, alarm: str, about: str) -> bool:
        """Say whether this finding is a cause of an alarm. A copy's finding also concerns its instance."""
        return alarm in self.alarms and (not self.about or about in {self.about, self.about.partition(" on ")[0]})
