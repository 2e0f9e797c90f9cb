"""What the lines of the nodes' journals tell: the points of a reaction, and who fenced whom. Pure.

What a stack's programs write is the stack's own knowledge: it has an ``EventRule`` for each wording.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Protocol

from tuchanka.node.events.rules import EventRule

MONITOR, TOKEN_LOST, RECOVERED = "monitor noticed", "token lost", "instance recovered"
MEMBERSHIP, VOTED = "membership decided", "quorum device voted"
FENCING_ASKED, FENCING_DONE = "fencing asked", "fencing done"
STOPPED, STARTED = "instance stopped", "instance started"
PROMOTION_STARTED, PROMOTION_DONE, VIP_UP = "promotion started", "promotion done", "VIP up"
JOURNAL_POINTS: tuple[str, ...] = (
    MONITOR,
    TOKEN_LOST,
    MEMBERSHIP,
    VOTED,
    FENCING_ASKED,
    FENCING_DONE,
    RECOVERED,
    STOPPED,
    STARTED,
    PROMOTION_STARTED,
    PROMOTION_DONE,
    VIP_UP,
)
"""What a journal can tell, in the order in which it is expected."""


# Who fenced whom, how, and how long it took: of a trial's journals, or of those of a live cluster.

REQUESTED, TOLD, SURE, ENDED = "fencing: requested", "fencing: told", "fencing: sure", "fencing: ended"
WANTED, RESETS, ANEW = "fencing: wanted", "fencing: resets itself", "fencing: begins anew"
"""What a line can say of a fencing; a rule's ``message`` has the groups that it needs.

``WANTED``: ``target`` and ``client``, a program on that node. ``REQUESTED``: ``target``. ``TOLD``: ``target``,
``device`` and ``status`` (an agent ended). ``SURE``: ``target`` and ``words`` (an agent says what it relies on, or
the cluster that it takes the node for reset). ``ENDED``: ``target``, and where they are known ``by``, ``client`` (the
program that wanted it) and ``result``. ``RESETS``: the line's node resets itself, and will say nothing more.
``ANEW``: what fences on the line's node has just started, and knows nothing of what it was about.
"""
SAID = frozenset({WANTED, REQUESTED, TOLD, SURE, ENDED, RESETS, ANEW})
SELF = "its own watchdog"
NOBODY = frozenset({"", "unknown node"})
"""How the journal names the fencing node if no node did the fencing."""
WELL = re.compile(r"OK(?! \((?!Done|complete))|assumed complete")
"""How a good result begins. The words in brackets say whether the agent ran, not whether it succeeded."""


class Line(Protocol):
    """A line of a node's journal; ``t`` in seconds of one clock for all nodes."""

    @property
    def t(self) -> float:
        """When the journal line was written, in seconds on a clock that all nodes share."""

    @property
    def node(self) -> str:
        """The node whose journal has the line."""

    @property
    def unit(self) -> str:
        """The syslog identifier."""

    @property
    def message(self) -> str:
        """The text of the journal line."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A line of a node's journal; ``t`` in seconds since 1970, by that node's clock."""

    t: float
    node: str
    unit: str
    message: str


@dataclass(frozen=True, slots=True)
class Fencing:
    """One request to fence ``target``, by the node ``by``.

    ``how`` names the device, or says that its own watchdog is taken for it; empty where no line tells. ``requested``
    and ``ended`` are seconds of the lines' clock, ``ended`` is None while it goes on; ``well`` where it succeeded.
    ``words`` are the agent's own. ``client`` is the program that wanted it, the cluster's controller or a person's
    command; empty until a line tells, mostly the end.
    """

    target: str
    by: str
    how: str
    requested: float
    ended: float | None
    well: bool
    words: str = ""
    client: str = ""

    @property
    def seconds(self) -> float | None:
        """How long the fencing took; None while it goes on."""
        return None if self.ended is None else self.ended - self.requested

    @property
    def itself(self) -> bool:
        """Whether the node fenced itself, because no other could; no other node has then relied on the reset."""
        return self.by == self.target


def fencings(lines: Iterable[Line], rules: Iterable[EventRule]) -> tuple[Fencing, ...]:
    """Return every fencing in the nodes' journal lines, in the order of the requests; ``rules`` parse the lines.

    The node that was asked logs the request and the result. The fence agent's messages are there, too, or on the node
    that ran it. Other nodes only repeat the result.
    """
    known = [(rule.point, re.compile(rule.program), re.compile(rule.message)) for rule in rules if rule.point in SAID]
    all_fencings: list[Fencing] = []
    wanted: dict[str, str] = {}
    for line in sorted(lines, key=lambda one: one.t):
        for point, unit, message in known:
            if unit.fullmatch(line.unit) and (match := message.search(line.message)):
                _take(
                    all_fencings, wanted, line, point, {name: text or "" for name, text in match.groupdict().items()}
                )
    return tuple(all_fencings)


def _take(found: list[Fencing], wanted: dict[str, str], line: Line, point: str, said: dict[str, str]) -> None:
    """Apply a journal line to ``found``, the fencings so far: begin a fencing, or update or end an open one.

    ``point`` is the line's meaning, and ``said`` has the groups of its regular expression. ``wanted`` remembers node
    → the program that has asked for its fencing, until the request follows.
    """
    if point in {RESETS, ANEW}:
        for n, fencing in enumerate(found):
            if fencing.ended is None and fencing.by == line.node and (fencing.itself or point == ANEW):
                found[n] = replace(
                    fencing, ended=line.t, well=fencing.itself, how=SELF if fencing.itself else fencing.how
                )
        return
    target = said["target"]
    if point == WANTED and line.node == target:
        wanted[target] = said["client"]
    place = next((n for n in reversed(range(len(found))) if found[n].target == target), None)
    going_on = place is not None and found[place].ended is None
    if point == REQUESTED:
        if not going_on:
            client = wanted.pop(target, "")
            found.append(Fencing(target, line.node, "", line.t, None, well=False, client=client))
    elif place is not None and going_on:
        found[place] = _with(found[place], line, point, said)


def _with(one: Fencing, line: Line, point: str, said: dict[str, str]) -> Fencing:
    """Return the fencing ``one``, updated with the device, the confirmation or the result in a journal line.

    ``point`` says which of these the line reports, and ``said`` has the groups of its regular expression.
    """
    # Once the watchdog is waited for, the agent that waits for it is no device that did it.
    if point == TOLD and said["status"] == "0" and one.how != SELF:
        return replace(one, how=said["device"])
    if point == SURE:
        words = said["words"]
        return replace(one, words=words, how=SELF if "watchdog" in words or "self-fence" in words else one.how)
    if point == ENDED:
        by = said.get("by", "")
        return replace(
            one,
            ended=line.t,
            well=bool(WELL.match(said.get("result", "OK"))),
            by=one.by if by in NOBODY else by,
            client=said.get("client") or one.client,
        )
    return one
