"""What is seen while it is measured: outages as they end, commits that are gone, and what of it all is kept. Pure."""

import math
from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby

from tuchanka.measure.analysis.beats import Ledger, OpenBeats
from tuchanka.measure.analysis.commits import find_percentile
from tuchanka.measure.analysis.outages import HANGING_S, Outage, Waits, is_fresh, outages, waits, went_back
from tuchanka.measure.events.drill import Attempt
from tuchanka.measure.events.kinds import Event, Read, RoleProbe, Write, WritesServed
from tuchanka.measure.ranges import Range, length

# So much before and after any trouble is kept beat by beat.
WHOLE_S = 10.0
# Of calm times an answer of each reader and node is kept so often, and the writes of so long as one event.
CALM_EVERY_S = STRETCH_S = 10.0
# Less than the time between two beats.
MOMENT_S = 0.001


@dataclass(frozen=True, slots=True)
class Over:
    """An outage that has ended, what clients met, and how many commits got no answer."""

    outage: Outage
    waits: Waits
    indeterminate: int

    @property
    def back(self) -> float:
        """When the outage ended: the next acknowledged write, or else the outcome of its last failed one."""
        return self.outage.known if self.outage.over is None else self.outage.over

    @property
    def away_s(self) -> float:
        """The length of the write outage in seconds."""
        return self.back - self.outage.began

    @property
    def waiting_s(self) -> float:
        """The seconds of the outage in which clients were left waiting, and not refused at once."""
        return max(0.0, self.away_s - self.waits.refused_s)


class Outages:
    """Says of each outage that it has ended, once the outcome of every beat before that is known.

    ``since`` is when the first write was due that failed, while they are away.
    """

    def __init__(self) -> None:
        self.since: float | None = None
        self._open = OpenBeats()
        self._known: dict[int, Write] = {}

    def begin(self, seq: int, due: float) -> None:
        """Record that test write number ``seq``, scheduled for the time ``due``, is under way."""
        self._open.begin(seq, due)

    @property
    def settled(self) -> int:
        """The highest number up to which every test write has its outcome."""
        return self._open.settled

    def known_until(self, now: float) -> float:
        """Return the time up to which all test writes have an outcome: just before the oldest open one or ``now``."""
        return self._open.find_oldest_due(now) - MOMENT_S

    def end(self, seq: int, write: Write | None) -> list[Over]:
        """Record the outcome of test write ``seq``, and return the outages that are now known to have ended.

        ``write`` is None if the attempt says nothing about the service.
        """
        self._open.end(seq)
        if write is None:
            return []
        self._known[seq] = write
        if write.outcome != "acknowledged":
            self.since = write.due if self.since is None else self.since
            return []
        if self.since is not None and write.due >= self.since:
            self.since = None
        last = self.settled
        settled = tuple(self._known[number] for number in sorted(self._known) if number <= last)
        ended = [item for item in outages(settled) if item.over is not None]
        if settled and settled[-1].outcome == "acknowledged":
            for item in settled[:-1]:  # the last one says that it was good before what follows
                del self._known[item.seq]
            return [Over(item, waits(settled, (item,)), _indeterminate(settled, item)) for item in ended]
        return []


def _indeterminate(writes: Sequence[Write], away: Outage) -> int:
    return sum(1 for write in writes if away.first <= write.seq <= away.last and write.outcome == "indeterminate")


class Commits:
    """Every write by its outcome, how long the answers took, and which of the acknowledged are gone."""

    def __init__(self) -> None:
        self.outcomes: Counter[str] = Counter()
        self._waits: Counter[float] = Counter()
        self.longest_s = 0.0
        self.error = ""
        self.up_to = 0
        self._ledger = Ledger()

    @property
    def lost(self) -> tuple[Range, ...]:
        """The ranges of acknowledged write numbers that the primary lacked at the last comparison."""
        return self._ledger.lost

    def feed(self, write: Write) -> None:
        """Count a test write's outcome; if it was acknowledged, record its number and its latency."""
        self.outcomes[write.outcome] += 1
        self.error = write.error or self.error
        self.up_to = max(self.up_to, write.seq)
        if write.outcome == "acknowledged":
            self._waits[round(write.t - write.sent, 3)] += 1
            self.longest_s = max(self.longest_s, write.t - write.due)  # with what it took to connect
            self._ledger.acknowledge(write.seq, write.seq)

    def compare(self, found: Iterable[Sequence[int]], up_to: int) -> int:
        """Return how many acknowledged writes up to number ``up_to`` are newly missing on the primary.

        ``found`` has the write numbers that the primary stores, as [first, last] ranges.
        """
        return length(self._ledger.compare(found, up_to))

    @property
    def median_s(self) -> float | None:
        """The median time to an acknowledgement."""
        return find_percentile(self._waits, 0.5)


@dataclass
class Reads:
    """What was read in one place: the oldest row that an answer showed, and how often a read went back."""

    number: int = 0
    failed: int = 0
    oldest_s: float = 0.0
    back: int = 0
    fresh: bool = False
    _last: Read | None = None

    def feed(self, read: Read) -> None:
        """Count a test read as failed, or record its age and whether it showed an older row than the last read.

        Failures before the first success are ignored: the table may not have reached the standby yet.
        """
        self.fresh = is_fresh(read)
        if self._last is None and not read.ok:
            return
        self.number += 1
        if read.ok:
            self.oldest_s = max(self.oldest_s, read.age)
            self.back += went_back(self._last, read)
            self._last = read
        else:
            self.failed += 1


class Thinner:
    """Hands on what is worth keeping: everything around trouble, of calm times enough to tell that they were calm."""

    def __init__(self, keep: Callable[[Event], None]) -> None:
        self._keep = keep
        self._whole_until = -math.inf
        self._held: deque[Event] = deque()
        self._calm: list[Write] = []
        self._last: dict[tuple[str, str], Read | RoleProbe | Attempt] = {}
        self._kept: dict[tuple[str, str], float] = {}

    def feed(self, event: Event) -> None:
        """Record an event: every probe within ``WHOLE_S`` of a failure or change, and only samples of the others."""
        if not isinstance(event, Write | Read | RoleProbe | Attempt):
            self._keep(event)
            return
        if self._is_trouble(event):
            self._whole_until = event.t + WHOLE_S
            self.flush()
        if event.t <= self._whole_until:
            self._keep(event)
            return
        self._held.append(event)
        while self._held[0].t < event.t - WHOLE_S:
            self._thin(self._held.popleft())

    def flush(self) -> None:
        """Record everything that is buffered: the summaries of older writes, and each recent event."""
        self._fold()
        while self._held:
            self._keep(self._held.popleft())

    def _is_trouble(self, event: Write | Read | RoleProbe | Attempt) -> bool:
        """Say whether a probe failed, hung, was stale or changed its result; remember it as its series' last."""
        if isinstance(event, Write):
            return event.outcome != "acknowledged" or event.t - event.due >= HANGING_S
        name = _stream(event)
        before = self._last.get(name)
        self._last[name] = event
        if isinstance(event, RoleProbe):
            return not isinstance(before, RoleProbe) or before.role != event.role
        if isinstance(event, Attempt):
            return not isinstance(before, Attempt) or before.outcome != event.outcome
        back = isinstance(before, Read) and went_back(before, event)
        return not is_fresh(event) or back

    def _thin(self, event: Event) -> None:
        """Record an event of a quiet period sparsely: writes as summaries, other probes once in ``CALM_EVERY_S``."""
        if isinstance(event, Write):
            self._calm.append(event)
            if event.t - self._calm[0].t >= STRETCH_S:
                self._fold()
        elif isinstance(event, Read | RoleProbe | Attempt):
            name = _stream(event)
            if event.t - self._kept.get(name, -math.inf) >= CALM_EVERY_S:
                self._kept[name] = event.t
                self._keep(event)

    def _fold(self) -> None:
        """Record the buffered successful writes as one summary event for each run of consecutive numbers."""
        calm = sorted(self._calm, key=lambda write: write.seq)
        for _, run in groupby(enumerate(calm), key=lambda pair: pair[1].seq - pair[0]):
            self._keep(_served([write for _, write in run]))
        self._calm.clear()


def _stream(event: Read | RoleProbe | Attempt) -> tuple[str, str]:
    if isinstance(event, Attempt):
        return event.kind, event.instance
    return event.kind, event.vip if isinstance(event, Read) else event.node


def _served(run: Sequence[Write]) -> WritesServed:
    return WritesServed(
        t=max(write.t for write in run),
        instance=run[0].instance,
        first=run[0].seq,
        last=run[-1].seq,
        due=run[0].due,
        longest_s=max(write.t - write.due for write in run),
    )
