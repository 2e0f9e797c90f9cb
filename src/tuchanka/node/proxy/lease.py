"""A file that names a node, and that a command touches for as long as the command lives."""

import time
from pathlib import Path

from tuchanka.node.proxy.names import LEASE_S


class Lease:
    """Counts on the monotonic clock from the last renewal that it has seen."""

    def __init__(self, path: str) -> None:
        self.node = ""
        self._path, self._stamp, self._ends = Path(path), 0, time.monotonic()

    def measure_remaining(self) -> float:
        """Return the seconds until the lease ends, which are negative once it has ended or its file is gone."""
        try:
            stamp, self.node = self._path.stat().st_mtime_ns, self._path.read_text(encoding="utf-8").strip()
            if stamp != self._stamp:
                self._stamp, self._ends = stamp, time.monotonic() + LEASE_S
        except FileNotFoundError:
            self._ends = min(self._ends, time.monotonic())
        return self._ends - time.monotonic()
