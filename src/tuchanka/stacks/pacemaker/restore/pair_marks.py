"""The marks of a synchronous pair's copies, read and set while the cluster is stopped."""

import json
from collections.abc import Mapping
from dataclasses import dataclass

from tuchanka.machines.base import Runner
from tuchanka.stacks.pacemaker.pair.settings import PROGRAM

KEEPER = ("python3", "-IB", PROGRAM)


@dataclass(frozen=True, slots=True)
class Marks:
    """What the keeper knows of a copy; see ``pair.local_copy.LocalCopy``."""

    sole: bool = False
    complete: bool = False
    known: bool = False

    @property
    def must_lead(self) -> bool:
        """Whether the copy is the only copy that has every acknowledged commit."""
        return self.sole and self.complete


def find_lost_copy(marks: Mapping[str, Marks | None], best: str) -> str:
    """Return the node whose acknowledged commits are lost if ``best`` is promoted; empty if none can be. Pure.

    ``marks`` has ``None`` for a node that cannot be reached.
    """
    own = marks[best] or Marks()
    if own.must_lead or not any(found is None or found.known for found in marks.values()):
        return ""
    for node, found in marks.items():
        if found is None or found.sole or (node != best and not found.known):
            return node
    return "" if any(found and found.complete for found in marks.values()) else best


async def read_marks(machine: Runner, instance: str) -> Marks:
    """Ask the keeper's program, which needs no running cluster."""
    return Marks(**json.loads((await machine.run([*KEEPER, instance, "show"])).stdout))


async def set_sole(machine: Runner, instance: str, *, sole: bool) -> None:
    """Declare the node's copy the sole copy, or take that mark away."""
    await machine.run([*KEEPER, instance, "declare" if sole else "resign"])
