"""Every fault, by its name: family by family, in the order in which they are listed."""

from itertools import chain
from typing import get_args

from tuchanka.topology.prediction import Reaction
from tuchanka.topology.traits import StackName
from tuchanka.trials.faults import (
    double,
    fencing,
    links,
    machine,
    moves,
    network,
    operations,
    people,
    power,
    processes,
    resources,
    services,
    storage,
)
from tuchanka.trials.faults.fault import Fault

CATALOGUE: dict[str, Fault] = {
    fault.name: fault
    for fault in chain(
        power.FAULTS,
        network.FAULTS,
        links.FAULTS,
        processes.FAULTS,
        resources.FAULTS,
        storage.FAULTS,
        machine.FAULTS,
        fencing.FAULTS,
        double.FAULTS,
        operations.FAULTS,
        services.FAULTS,
        moves.FAULTS,
        people.FAULTS,
    )
}

REACTIONS: dict[str, Reaction] = {
    fault.name: reaction
    for reaction in get_args(Reaction)
    for fault in CATALOGUE.values()
    if fault.predicts == reaction
}
"""Fault → what it makes of the primary's node, for those of which that can be said; like beside like."""


def reactions(stack: StackName) -> dict[str, Reaction]:
    """Return ``REACTIONS`` without the faults that can't be tried on clusters of this stack."""
    return {name: reaction for name, reaction in REACTIONS.items() if CATALOGUE[name].stack in {None, stack}}
