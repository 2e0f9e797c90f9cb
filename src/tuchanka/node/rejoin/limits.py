"""How often a node may rejoin before an administrator must look at it. Pure, and independent of the wall clock."""

from typing import NamedTuple

PAUSES_S = (0.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0)
"""The pause before an attempt, by the number of attempts that have failed in a row. The last pause is repeated."""
ALARMING_FAILURES = 3
"""From this failure in a row on, the node raises ``NeedsAdministrator``, and keeps trying."""
MAX_STARTS, STABLE_S = 10, 600.0
"""A node gives up after so many rejoins between which it never worked so long. Waiting is no attempt."""
MAX_BEGUN_COPIES, COPY_FORGOTTEN_S = 2, 3600.0
"""An interrupted base backup is repeated once; a second backup needs an hour of work in between."""


class Record(NamedTuple):
    """The attempts of a node. Each is recorded as a failure before it begins, because it may end in a reset.

    ``refusal`` is a finding that must outlive its evidence: the peer that contradicted this copy may be gone later.
    """

    failures: int = 0
    starts: int = 0
    begun_copies: int = 0
    has_copied: bool = False
    last_error: str = ""
    refusal: str = ""

    @property
    def pause_s(self) -> float:
        """The pause before the next attempt."""
        return PAUSES_S[-1 if self.describe_limit() else min(self.failures, len(PAUSES_S) - 1)]

    @property
    def keeps_failing(self) -> bool:
        """Whether an administrator should know of the failures."""
        return self.failures >= ALARMING_FAILURES

    @property
    def may_copy(self) -> bool:
        """Whether a full copy is allowed: a single copy, which is repeated once after an interruption."""
        return not self.has_copied and self.begun_copies < MAX_BEGUN_COPIES

    def describe_limit(self) -> str:
        """Return the limit that keeps the node out; empty if none is reached."""
        if self.starts - self.failures >= MAX_STARTS:
            return f"it has rejoined {self.starts} times without working for {STABLE_S / 60:g} minutes"
        return ""

    def count_attempt(self, number: int = 1) -> "Record":
        """Return the record with a further attempt, or with -1, without the last attempt."""
        return self._replace(failures=max(self.failures + number, 0), starts=max(self.starts + number, 0))

    def forget(self, healthy_s: float) -> "Record":
        """Return what is left after all copies of the node have worked for so long."""
        if healthy_s >= COPY_FORGOTTEN_S:
            return Record()
        starts = self.starts - max(self.failures - 1, 0)  # only the last attempt has rejoined
        return Record(0, 0 if healthy_s >= STABLE_S else max(starts, 0), self.begun_copies, self.has_copied)
