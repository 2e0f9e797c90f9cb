"""The table of the states that a node passes through, as the shipped ``decide`` chooses them."""

from collections.abc import Iterator
from itertools import groupby

from tests.stacks.pacemaker.states.schedules import heal, pass_time
from tests.stacks.pacemaker.states.world import World
from tuchanka.node.rejoin.decision import State

SCENES = {
    "The primary loses power.": [("off", 0, 12)],
    "All machines lose power.": [("blackout", 0, 40)],
    "The primary is cut off briefly, and then the network fails.": [
        ("cut", 0, 0),
        ("no witness", 0, 20),
        ("no corosync", 0, 20),
    ],
    "The primary restarts while the standby is off.": [("off", 1, 90), ("off", 0, 5)],
    "The standby restarts with a full disk.": [("off", 1, 5), ("full", 1, 40)],
    "The standby's restore fails at first.": [("failing", 1, 14), ("off", 1, 2)],
    "The standby restarts during a command.": [("paused", 1, 40), ("off", 1, 2)],
    "An administrator stops the standby.": [("stop", 1, 1)],
}
"""Each scene is a list of (fault, node, seconds)."""


def list_path_rows() -> Iterator[list[str]]:
    for title, scene in SCENES.items():
        world = World(0)
        for fault, number, seconds in scene:
            world.inject(fault, world.nodes[number], seconds)
            pass_time(world, 3)
        pass_time(world, 100)
        heal(world)
        pass_time(world, 2)
        yield [title, *(format_path(world, node.name) for node in world.nodes)]


def format_path(world: World, node: str) -> str:
    labels = {state.label for state in State}
    states = (text for _, name, text in world.trace if name == node and text in labels)
    path = [f"`{label}`" for label, _ in groupby([State.WORKING.label, *states])]
    return " → ".join(path[1:]) or "keeps working"
