"""The marks of a synchronous pair's copies, read and set while the cluster is stopped."""

import json
from collections.abc import Mapping, Sequence

from tuchanka.base.runner import Runner
from tuchanka.node.pair.marks import EPOCH_LEAP, Marks
from tuchanka.node.pair.settings import PROGRAM

KEEPER = ("python3", "-IB", PROGRAM)


def choose_epoch(marks: Mapping[str, Marks], best: str, *, is_forced: bool) -> int:
    """Return the epoch (a counter) for declaring ``best`` the only promotable copy; 0 if it reports none. Pure."""
    newest = max(node_marks.epoch or 0 for node_marks in marks.values())
    if marks[best].epoch is None or not newest:
        return 0
    return newest + EPOCH_LEAP if is_forced else newest


def parse_marks(text: str) -> Marks:
    """Read the output of the keeper's verb ``show``."""
    return Marks(**json.loads(text))


async def read_marks(machine: Runner, instance: str) -> Marks:
    """Return the marks that say whether a pair's copy ran alone and has every commit; needs no cluster."""
    return parse_marks((await machine.run([*KEEPER, instance, "show"])).stdout)


async def record_run_by_hand(machine: Runner, instance: str, marks: Marks) -> None:
    """Record a run outside the cluster, if the marks show one: the server's next start removes its traces."""
    if marks.has_unrecorded_run:
        await machine.run([*KEEPER, instance, "record"])


async def declare_sole(
    machines: Sequence[Runner], instance: str, best: str, marks: Mapping[str, Marks], *, is_forced: bool
) -> None:
    """Make ``best`` the pair's only promotable copy. The other resigns last, so an interruption hides no claim."""
    epoch = choose_epoch(marks, best, is_forced=is_forced)
    declare = ["declare", str(epoch)] if epoch else ["declare"]
    for machine in sorted(machines, key=lambda machine: machine.name != best):
        await machine.run([*KEEPER, instance, *(declare if machine.name == best else ["resign"])])
