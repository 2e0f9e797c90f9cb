"""The quorum of a cluster of either stack."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class QuorumState:
    """Votes as corosync counts them; ``device``: whether the quorum device gives its vote (``None``: has none).

    ``needed`` votes are a quorum: more than half of the expected ones, and of two nodes without a witness one.
    ``without`` are the nodes to which the device gives no vote, though it does to others. None is ``expected`` where
    the voters aren't known. Half of the votes do with the ``tie_breaker``, a node that is there. The loss of a
    ``voteless`` node costs no vote.
    """

    quorate: bool
    votes: int
    expected: int
    device: bool | None
    needed: int
    without: tuple[str, ...] = ()
    tie_breaker: str | None = None
    voteless: tuple[str, ...] = ()

    def spares(self, votes: int) -> bool:
        """Whether the others keep their quorum without so many votes; true where there is none to keep."""
        return not (self.quorate and self.expected) or self.votes - votes >= self.needed
