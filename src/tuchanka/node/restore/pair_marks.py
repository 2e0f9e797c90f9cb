"""The marks of a synchronous pair's copies, read and set while the cluster is stopped."""

import json
from collections.abc import Mapping, Sequence

from tuchanka.base.runner import Runner
from tuchanka.node.pair.marks import EPOCH_LEAP, Marks
from tuchanka.node.pair.settings import PROGRAM

KEEPER = ("python3", "-IB", PROGRAM)


def choose_epoch(marks: Mapping[str, Marks], best: str, *, is_forced: bool) -> int:
    """Return the epoch under which the node ``best`` is declared a synchronous pair's only promotable copy. Pure.

    An epoch is a counter that exposes outdated claims; ``marks`` has each node's. A forced declaration leaps ahead,
    because the copy may have missed its peer's last epochs. The result is 0 if no epoch is recorded.
    """
    newest = max(node_marks.epoch or 0 for node_marks in marks.values())
    if marks[best].epoch is None or not newest:
        return 0
    return newest + EPOCH_LEAP if is_forced else newest


def parse_marks(text: str) -> Marks:
    """Parse the JSON of ``pair-keeper show``: whether a pair's copy ran without its standby, and has every commit."""
    return Marks(**json.loads(text))


async def read_marks(machine: Runner, instance: str) -> Marks:
    """Return pair-keeper's record of whether the machine's copy ran without its standby, and has every commit.

    This works while the cluster is stopped.
    """
    return parse_marks((await machine.run([*KEEPER, instance, "show"])).stdout)


async def record_run_by_hand(machine: Runner, instance: str, marks: Marks) -> None:
    """Have pair-keeper record that the copy was run outside the cluster, if its state ``marks`` shows such a run.

    The server's next start would remove the traces of that run.
    """
    if marks.has_unrecorded_run:
        await machine.run([*KEEPER, instance, "record"])


async def declare_sole(
    machines: Sequence[Runner], instance: str, best: str, marks: Mapping[str, Marks], *, is_forced: bool
) -> None:
    """Have pair-keeper make the node ``best`` the only promotable copy of a synchronous pair.

    ``marks`` is each node's recorded state. The other node resigns last, so an interruption hides no claim to have
    the only complete copy.
    """
    epoch = choose_epoch(marks, best, is_forced=is_forced)
    declare = ["declare", str(epoch)] if epoch else ["declare"]
    for machine in sorted(machines, key=lambda machine: machine.name != best):
        await machine.run([*KEEPER, instance, *(declare if machine.name == best else ["resign"])])
