"""Which copy of an instance is promoted at a cold start, why, and which commits that may lose. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from itertools import permutations

from tuchanka.base.errors import RestoreRefused
from tuchanka.base.sizes import size
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.controldata import ControlData, lsn, position_text
from tuchanka.node.postgres.wal import NO_LOG, SEGMENT_BYTES, Log
from tuchanka.node.restore.facts import CopySeen


@dataclass(frozen=True, slots=True)
class Found:
    """One copy at a cold start; ``data`` is ``None`` if the copy has no data that can be trusted.

    ``away``: its node cannot be reached. ``common`` differs between copies whose WAL differs where it should be the
    same, and is empty if that is unknown. ``CopySeen`` describes the other fields.
    """

    data: ControlData | None = None
    log: Log = NO_LOG
    away: bool = False
    written: str = ""
    common: str = ""
    stray: bool = False
    marks: Marks = field(default_factory=Marks)
    is_sealed_primary: bool = False

    @classmethod
    def from_files(cls, copy: CopySeen, *, is_sealed: bool = False) -> "Found":
        """Return an inspected copy; of a half rewound copy, only the marks count.

        A sealed primary may have further WAL in its buffers, so it is ahead of a standby that has all its files have.
        A stopped primary's control file names the beginning of its last record, and a standby's names the end.
        """
        marks, data = copy.marks or Marks(), copy.data
        if copy.half_rewound:
            return cls(marks=marks)
        is_sealed_primary = is_sealed and data is not None and data.crashed
        if is_sealed_primary and data and copy.log.end:
            data = replace(data, position=position_text(lsn(copy.log.end) + 1))
        found = cls(
            data, copy.log, written=copy.written, stray=copy.stray, marks=marks, is_sealed_primary=is_sealed_primary
        )
        if data and found.is_stopped_primary and copy.log.end:
            return replace(found, data=replace(data, position=max(data.position, copy.log.end, key=lsn)))
        return found

    @property
    def is_stopped_primary(self) -> bool:
        """Whether the copy was shut down cleanly as the primary of its timeline, or after its demotion."""
        if self.data is None or self.data.crashed:
            return False
        return self.data.state == "shut down" or self.marks.watched_timeline == self.data.timeline

    @property
    def reached(self) -> tuple[int, int]:
        """The timeline and the LSN up to which the copy has WAL."""
        if self.data is None:
            return (0, 0)
        return (self.data.timeline, max(lsn(self.data.position), lsn(self.log.last or "0/0")))

    @property
    def rank(self) -> tuple[int, int, int]:
        """Orders copies by their WAL: a standby's last record ends where its primary's next record begins."""
        return (*self.reached, lsn(self.log.last or "0/0"))

    @property
    def has_own_timeline(self) -> bool:
        """Whether the copy was a primary on a timeline that the pair's keeper has not seen."""
        was_primary = self.data is not None and (self.data.crashed or self.data.state == "shut down")
        watched = self.marks.watched_timeline
        return self.stray or (was_primary and watched is not None and watched < self.reached[0])

    def has_lost_wal(self, other: "Found") -> bool:
        """Say whether this copy is a crashed primary that may have pages beyond the end of its WAL.

        A primary sends only WAL that it has flushed, so its standby can't have more WAL than it has written.
        """
        if self.data is None or not self.data.crashed or self.is_sealed_primary:
            return False
        is_standby = other.data is not None and not other.data.crashed and self.has_timeline_of(other)
        return self.log.is_gone or (is_standby and bool(self.log.last) and self.rank[2] < other.rank[2])

    def may_be_ahead_of(self, other: "Found") -> bool:
        """Say whether WAL that can't be read may go beyond the other copy's.

        A hole within the last segment does not count: a power loss leaves such holes in WAL that was never flushed.
        """
        if self.data is None or not self.log.later:
            return self.log.is_unread
        later, last, segment_bytes = lsn(self.log.later), lsn(self.log.last or "0/0"), self.data.segment_bytes
        return later // segment_bytes > last // segment_bytes and (self.data.timeline, later) > other.reached

    def is_reset_past(self, other: "Found") -> bool:
        """Say whether pg_resetwal has moved this copy past the end of the other copy's WAL."""
        timeline, end = other.reached
        return self.reached[0] == timeline and lsn(self.log.first or "0/0") > end

    def has_timeline_of(self, other: "Found") -> bool:
        """Say whether both copies are on one timeline: two servers may have been promoted to the same number."""
        is_same = self.reached[0] == other.reached[0] and not self.is_reset_past(other)
        return is_same and self.common in {other.common, ""}

    def can_follow(self, first: "Found") -> bool:
        """Say whether this copy needs no rewind after ``first`` is promoted: a pair's sole copy may have less WAL."""
        is_whole = self is first or not self.has_lost_wal(first)
        return self.has_timeline_of(first) and self.rank <= first.rank and is_whole

    def has_wal_beyond(self, other: "Found") -> bool:
        """Whether this copy has a later timeline than the other copy, or more or other WAL of the same timeline."""
        if self.reached[0] != other.reached[0]:
            return self.reached[0] > other.reached[0]
        if self.common and other.common and self.common != other.common:
            return True
        # A standby's control file may name the end of the record of which the primary's WAL shows the beginning.
        return bool(other.log.last) and self.rank > other.rank and self.rank[2] > other.rank[2]

    def contradict(self, sole: "Found") -> str:
        """Return how this copy disproves that a pair's ``sole`` copy has every commit; empty if it does not."""
        if not sole.marks.must_lead or self.data is None or sole.data is None or self.stray:
            return ""
        if self.data.system != sole.data.system:
            return ""
        if sole.marks.is_outdated_by(self.marks):
            return f"has been in service since then (epoch {self.marks.epoch}, against {sole.marks.epoch or 0})"
        if self.marks.must_lead:
            return "was running alone, too"
        timeline = self.reached[0]
        was_its_primary = self.marks.has_waited_on(timeline) and (sole.marks.watched_timeline or 0) < timeline
        if self.has_wal_beyond(sole) and not (was_its_primary and self.marks.watched_timeline):
            return f"has WAL that no failover explains (timeline {timeline} up to {position_text(self.reached[1])})"
        return ""


@dataclass(frozen=True, slots=True)
class Ranking:
    """The result for one instance: the node with the ``best`` copy, and the nodes whose copies are ``stale``.

    ``is_parted``: two copies have been primaries, or WAL is reset or lost, so no LSN says which is newer.
    ``loss`` describes the acknowledged commits that may be lost. ``is_disputed``: a pair's marks and data
    disagree. ``can_resume``: the best copy is a sealed primary, and the other copy can follow it without a restore.
    """

    instance: str
    best: str
    why: str
    stale: frozenset[str] = frozenset()
    is_parted: bool = False
    loss: str = ""
    is_disputed: bool = False
    can_resume: bool = False

    def refuse_loss(self, cluster: str) -> None:
        """Raise ``RestoreRefused`` if the best copy may lack acknowledged commits."""
        if self.loss:
            remedy = "compare the copies" if self.is_disputed else "bring that copy back"
            hint = f"{remedy}, or run 'tuchanka restore {cluster} --force'"
            what = f"{self.instance}: {self.loss}"
            raise RestoreRefused(what, where=cluster, hint=hint, code="start-would-lose-commits")

    def refuse_doubt(self, cluster: str) -> None:
        """Raise ``RestoreRefused`` if only an administrator can choose the copy."""
        self.refuse_loss(cluster)
        if self.is_parted:
            cause = "two copies have been primaries, or WAL is reset or unreadable"
            what = f"{self.instance}: {cause}, so either node may have the only copy of some commits"
            hint = f"run 'tuchanka restore {cluster}', which asks before it promotes {self.best}"
            raise RestoreRefused(what, where=cluster, hint=hint, code="histories-diverged")


def rank_copies(instance: str, copies: Mapping[str, Found], home: str, *, is_pair: bool) -> Ranking:
    """Choose among node → copy the copy with the most WAL.

    Of equal copies, a cleanly stopped primary goes first, then the copy on ``home``, else the first.
    A copy that pg_resetwal moved past another copy ranks below that copy, and a copy that was promoted by hand ranks
    last, after a copy that has lost WAL. A pair's sole copy ranks first, unless the other copy contradicts its mark;
    then the later epoch does.
    """
    disputes = {
        sole: f"{sole} was running alone, but {peer} {why}"
        for sole, peer in permutations(copies, 2)
        if (why := copies[peer].contradict(copies[sole]))
    }
    reset = {node for node, peer in permutations(copies, 2) if copies[node].is_reset_past(copies[peer])}

    def weigh(node: str) -> tuple[int, ...]:
        copy = copies[node]
        epoch = (copy.marks.epoch or 0) if disputes else 0
        trust = (copy.data is not None, node not in disputes, copy.marks.must_lead, epoch)
        preference = (copy.is_stopped_primary, node == home)
        return (*trust, not copy.stray, not copy.log.is_gone, node not in reset, *copy.rank, *preference)

    best = max(copies, key=weigh)
    first = copies[best]
    is_unread = not first.marks.must_lead and any(copy.may_be_ahead_of(first) for copy in copies.values())
    # A pair's standby is not promoted while its peer stays out, so that case needs an administrator, too.
    rivals = [first] if first.marks.must_lead else copies.values()
    is_unread |= any(copy.log.is_gone or (is_pair and copy.has_lost_wal(first)) for copy in rivals)
    if disputes:
        why = "it was in service last"
    elif first.marks.must_lead:
        why = "it was running alone, and has every acknowledged commit"
    else:
        why = ", ".join(f"{node} {_compare(copy, first)}" for node, copy in copies.items() if node != best)
    return Ranking(
        instance,
        best,
        f"timeline {first.reached[0]} up to {position_text(first.reached[1])}; {why or 'the only one'}",
        stale=frozenset(node for node, copy in copies.items() if not copy.can_follow(first)),
        is_parted=bool(reset) or is_unread or len({copy.common for copy in copies.values()} - {""}) > 1,
        loss=_describe_loss(copies, best, disputes) if is_pair else "",
        is_disputed=bool(disputes),
        can_resume=first.is_sealed_primary and all(copy.can_follow(first) for copy in copies.values()),
    )


def find_common_ends(copies: Mapping[str, Found]) -> dict[str, int]:
    """Return node → LSN before which the copies of the newest timeline should have the same WAL, if there are two."""
    timeline = max(copy.reached[0] for copy in copies.values())
    ends = {node: copy.reached[1] for node, copy in copies.items() if copy.data and copy.data.timeline == timeline}
    return dict.fromkeys(ends, min(ends.values())) if len(ends) > 1 else {}


def is_started_first(node: str, rankings: list[Ranking]) -> bool:
    """Say whether a node takes part in the cold start. A node with stale copies is restored afterwards."""
    has_best = any(node == ranking.best for ranking in rankings)
    return has_best or not any(node in ranking.stale for ranking in rankings)


def _describe_loss(copies: Mapping[str, Found], best: str, disputes: Mapping[str, str]) -> str:
    """Say which acknowledged commits of a pair are lost if ``best`` is promoted; empty if none can be."""
    first = copies[best]
    for node, copy in copies.items():
        if node != best and node in disputes:
            return f"{disputes[node]}; promoting {best} may lose commits"
        if copy.marks.complete and not first.marks.complete and not copy.can_follow(first):
            return f"{best} has never caught up; promoting it loses any commit that only {node} has"
    lost = find_lost_copy(copies, best)
    if not lost:
        return ""
    fate = "cannot be reached" if copies[lost].away else "no longer has its data"
    if first.has_own_timeline:  # the two histories have parted before its last position
        return f"{lost} {fate}; promoting {best} may lose every commit since {best} was promoted outside the cluster"
    return f"{lost} {fate}; {_describe_promotion(best, first)}"


def _describe_promotion(node: str, copy: Found) -> str:
    position = position_text(copy.reached[1]) + (copy.written and f" (written at {copy.written})")
    return f"promoting {node} loses every commit after WAL position {position}"


def describe_missing_quorum(copies: Mapping[str, Found], best: str, confirming: int) -> str:
    """Say what promoting ``best`` may lose if each commit has waited for ``confirming`` standbys; empty if nothing.

    Such a commit is on ``confirming + 1`` copies, so it is at risk if that many are unreachable or have no data.
    Without an unreachable node, there is no copy to wait for.
    """
    missing = [node for node, copy in copies.items() if copy.data is None]
    if len(missing) <= confirming or not any(copy.away for copy in copies.values()):
        return ""
    return (
        f"acknowledged commits may exist only on {' and '.join(missing)}; {_describe_promotion(best, copies[best])}"
    )


def find_lost_copy(copies: Mapping[str, Found], best: str) -> str:
    """Return the node of a pair whose acknowledged commits are lost if ``best`` is promoted; empty if none can be."""
    if copies[best].marks.must_lead or not any(copy.away or copy.marks.known for copy in copies.values()):
        return ""
    for node, copy in copies.items():
        if copy.marks.sole or (node != best and not copy.marks.known):
            return node
    return "" if any(copy.marks.complete for copy in copies.values()) else best


def _compare(copy: Found, first: Found) -> str:
    (timeline, position), (best_timeline, best_position) = copy.reached, first.reached
    if copy.away:
        return f"can't be reached, and may have taken over{first.written and f' since {first.written}'}"
    if copy.data is None or copy.may_be_ahead_of(first) or copy.has_lost_wal(first):
        return "has WAL that can't be read, and may be ahead" if copy.data else "has no data that can be trusted"
    if copy.is_reset_past(first):
        return f"had its WAL reset to {copy.log.first} by pg_resetwal, and was last written at {copy.written}"
    if not copy.has_timeline_of(first):
        parted = f"has its own timeline {timeline}, last written at {copy.written}: both nodes have been primaries"
        return f"is on the older timeline {timeline}" if timeline < best_timeline else parted
    if position == best_position:
        return "is level, and was a standby" if first.is_stopped_primary > copy.is_stopped_primary else "is level"
    # After a switch to the next segment, the rest of the previous segment was never written.
    lag, files = best_position - position, best_position // SEGMENT_BYTES - position // SEGMENT_BYTES
    return f"is {'less than a WAL file' if files and lag <= SEGMENT_BYTES else size(lag)} behind"
