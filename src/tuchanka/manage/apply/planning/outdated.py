"""Finds the changes that a topology file would undo, because it was copied before they were applied. Pure."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import pairwise

from tuchanka.base.errors import Problem, TopologyError
from tuchanka.cluster.state_store.journal import ApplyRun
from tuchanka.manage.apply.changes import DONE
from tuchanka.topology.differ import differences, in_short
from tuchanka.topology.types import Topology


def _list_changed_keys(old: Topology, new: Topology) -> set[str]:
    """Return the keys that differ, except for ``ssh``, which each administrator sets for their computer."""
    return {line.partition(": ")[0] for line in differences(replace(old, ssh=new.ssh), new)}


def _list_applied_topologies(
    changes: Sequence[ApplyRun], parse: Callable[[str], Topology], applied: Topology
) -> Iterator[tuple[str, Topology]]:
    """Yield a description of each completed change, and the topology after it."""
    for change in changes:
        if change.outcome == DONE:
            try:
                yield f"change {change.number} ({change.user}, {change.began[:10]})", parse(change.topology)
            except TopologyError:  # this version can't compare it, and a warning is no reason to fail
                continue
    yield "an upgrade or a move", applied


def find_reverts(
    changes: Sequence[ApplyRun], parse: Callable[[str], Topology], applied: Topology, desired: Topology
) -> tuple[Problem, ...]:
    """Return a warning for each change whose keys ``desired`` sets back to an earlier value.

    ``parse`` returns the topology of a change's text.
    """
    if not (pending := _list_changed_keys(applied, desired)):
        return ()
    last_change, reverted = dict[str, str](), set[str]()
    for (_, before), (description, after) in pairwise(_list_applied_topologies(changes, parse, applied)):
        changed = _list_changed_keys(before, after) & pending
        last_change |= dict.fromkeys(changed, description)
        if changed:
            reverted |= changed - _list_changed_keys(before, desired)
    undone: dict[str, list[str]] = {}
    for key in sorted(reverted):
        undone.setdefault(last_change[key], []).append(key)
    node = applied.clusters[0].nodes[0].name
    hint = f"if the file is outdated, get the current one with 'tuchanka topology --from {node}'"
    return tuple(
        Problem(desired.source, f"would undo {description}: {in_short(tuple(keys))}", hint, "warning")
        for description, keys in undone.items()
    )
