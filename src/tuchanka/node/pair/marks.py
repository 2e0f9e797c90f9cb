"""What a node records about its copy of a pair, and what these marks prove. Pure."""

from dataclasses import dataclass

EPOCH_LEAP = 1000
"""Added to the epoch of a copy that became a primary without its peer, whose last epochs the copy may have missed."""


@dataclass(frozen=True, slots=True)
class Marks:
    """The marks of one copy; ``LocalCopy`` defines ``sole``, ``complete`` and ``known``.

    ``epoch`` dates the mark of the sole copy. A sole copy begins a new epoch before it gives the mark up, and the
    peer records that epoch, so a mark that returns from a snapshot is older than the peer's epoch.
    ``watched_timeline`` is the timeline that this copy has written as a primary under its keeper, or 0.
    Both are ``None`` for a keeper of a release that does not record them.
    ``has_unrecorded_run``: both include a run outside the cluster that their files do not have yet.
    """

    sole: bool = False
    complete: bool = False
    known: bool = False
    epoch: int | None = None
    watched_timeline: int | None = None
    has_unrecorded_run: bool = False

    @property
    def must_lead(self) -> bool:
        """Whether the copy claims to be the only copy that has every acknowledged commit."""
        return self.sole and self.complete

    def is_outdated_by(self, peer: "Marks") -> bool:
        """Say whether the peer's data belongs to a later epoch than this copy's."""
        return peer.complete and (peer.epoch or 0) > (self.epoch or 0)

    def has_waited_on(self, timeline: int) -> bool:
        """Say whether this copy wrote the timeline, and acknowledged only the commits that its peer had received.

        WAL that only a standby has was lost by its primary, and may hold acknowledged commits.
        """
        return self.known and not self.sole and self.watched_timeline in {None, timeline}
