"""A predicted reaction, its phases one after the other, and rules between timeouts. Made by a stack's timing."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

Reaction = Literal[
    "failover",
    "failover without device",
    "self-fence",
    "failed stop",
    "stuck stop",
    "move",
    "crash",
    "hang",
    "controller lost",
    "controller hung",
    "daemon lost",
    "daemon hung",
    "supervisor lost",
    "supervisor hung",
    "unnoticed",
]
"""What a fault makes of the primary's node; a stack knows what it does about it, and how long that takes.

``failover``: the node falls silent. ``failover without device``: so does what would switch it off.
``self-fence``: nothing feeds its watchdog any more. ``failed stop``: it answers
and can do nothing, not even stop what it has; ``stuck stop``: because its storage hangs. ``move``: the primary can't
write. ``crash``, ``hang``: the server is dead, or doesn't answer. ``controller``: what acts for the cluster manager
on the node; ``daemon``: another part of the cluster manager; ``supervisor``: what looks after these.
``unnoticed``: no client notices.
"""


@dataclass(frozen=True, slots=True)
class Phase:
    """One step between a fault and the first write: its name, how long it lasts, and the rule it comes from."""

    name: str
    seconds: float
    rule: str


@dataclass(frozen=True, slots=True)
class Prediction:
    """The predicted reaction to a fault of the primary's node: its phases, one after the other."""

    reaction: Reaction
    phases: tuple[Phase, ...]

    @property
    def seconds(self) -> float:
        """The whole reaction in seconds."""
        return sum(phase.seconds for phase in self.phases)


@dataclass(frozen=True, slots=True)
class RuleResult:
    """One rule applied to one set of timeouts.

    ``text`` states the rule with the figures, ``source`` says where it comes from, ``key`` is the key of
    ``[timing]`` to change when it doesn't hold, and ``hint`` what to write there.
    """

    name: str
    holds: bool
    text: str
    source: str
    key: str
    hint: str


@dataclass(frozen=True, slots=True)
class ClientTimeout:
    """The seconds after a single fault in which a primary that is being replaced may answer a cancelled commit.

    ``seconds`` is None if no limit is known. ``reason`` says what sets the limit, or why there is none.
    If commits ``are_held``, a cancellation takes effect only when the standby has the commit.
    """

    seconds: int | None
    reason: str
    are_held: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class TimingSheet:
    """All that ``tuchanka timing`` tells of the clusters that share their timeouts.

    ``shown`` has the values for people, under the stack's ``word`` for one of them; ``values`` has them for programs.
    ``predicted`` maps faults to reactions, ``stock`` does so without our helpers, where the stack has any.
    ``margins`` says in sentences what ``figures`` has in seconds. ``no_failover`` maps a node to why no node takes
    over after its loss; the predictions are for the others. ``unknown`` has what affects a failover and is not
    understood; there are no predictions then.
    """

    clusters: tuple[str, ...]
    title: str
    word: str
    shown: Mapping[str, str]
    values: Mapping[str, Any]
    rules: tuple[RuleResult, ...]
    predicted: Mapping[str, Prediction]
    stock: Mapping[str, Prediction] | None
    margins: tuple[str, ...]
    figures: Mapping[str, float]
    no_failover: Mapping[str, str] = field(default_factory=dict)
    unknown: tuple[str, ...] = ()
