"""A file that names a node, and that a command touches for as long as the command lives."""

import time
from pathlib import Path

from tuchanka.node.proxy.names import LEASE_S

STALL_S = 1.0
"""A longer gap between two looks counts for only so long: the program that renews the lease may have stalled, too."""


class Lease:
    """Counts on the monotonic clock from the last renewal that it has seen, without this machine's stalls."""

    def __init__(self, path: str) -> None:
        self.node = ""
        self._path, self._stamp = Path(path), 0
        self._ends = self._looked_at = time.monotonic()

    def measure_remaining(self) -> float:
        """Return the seconds until the lease ends, which are negative once it has ended or its file is gone."""
        now = time.monotonic()
        if self._ends > self._looked_at:
            self._ends += max(now - self._looked_at - STALL_S, 0)
        self._looked_at = now
        try:
            stamp, self.node = self._path.stat().st_mtime_ns, self._path.read_text(encoding="utf-8").strip()
            if stamp != self._stamp:
                self._stamp, self._ends = stamp, now + LEASE_S
        except FileNotFoundError:
            self._ends = min(self._ends, now)
        return self._ends - now
