"""Stops work before it loses a logical slot or acknowledged commits, unless the user has accepted that loss.

``api.operating.run_with_consent`` asks the user, and repeats the work. Any other caller gets the error.
"""

from collections.abc import Iterable
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Literal, Self

from tuchanka.base.errors import NotConfirmed


@dataclass(frozen=True, slots=True)
class Loss:
    """The logical slot ``name`` of an instance, or the commits that only the node ``name`` has.

    ``action`` completes "this would …". Consent does not depend on it, because its figures and reasons may change.
    """

    kind: Literal["slot", "commits"]
    instance: str
    name: str
    action: str = field(default="", compare=False)

    @classmethod
    def of_slot(cls, instance: str, slot: str, reason: str) -> Self:
        """Return the loss of a logical slot."""
        return cls("slot", instance, slot, f"lose the logical slot {slot} of {instance} ({reason})")

    @property
    def advice(self) -> str:
        """How to go on after a command that cannot ask about this loss."""
        if self.kind == "slot":
            return f"let the consumer of {self.name} catch up, or drop that slot; then repeat the command"
        return f"run 'tuchanka restore {self.name}'; then repeat the command"


ACCEPTED: ContextVar[frozenset[Loss] | None] = ContextVar("accepted", default=frozenset())
"""The losses that the user has accepted. Trials set ``None``, which accepts all."""


class LossNotConfirmed(NotConfirmed):
    """Work has stopped before these ``losses``; ``action`` completes "this would …"."""

    def __init__(self, losses: Iterable[Loss]) -> None:
        self.losses = tuple(dict.fromkeys(losses))
        self.action = ", and ".join(loss.action for loss in self.losses)
        super().__init__(f"this would {self.action}", hint=self.losses[0].advice)


def require_consent(losses: Iterable[Loss]) -> None:
    """Raise ``LossNotConfirmed`` unless the user has accepted all these losses of commits or logical slots.

    ``ACCEPTED`` has the accepted losses; ``None``, as in fault tests, accepts all.
    """
    accepted = ACCEPTED.get()
    if accepted is not None and (unaccepted := [loss for loss in losses if loss not in accepted]):
        raise LossNotConfirmed(unaccepted)
