"""Draws faults from a seed. When they have ended, the pair must become redundant, or a node must say why not."""

from collections.abc import Iterator

from tests.stacks.pacemaker.states.world import FAULTS, Violation, World
from tuchanka.node.rejoin.decision import State

SECONDS = (1, 2, 5, 12, 40, 90)
HEAL_S = 1500
REASONS = {"stop": State.STOPPED, "force": State.REFUSED, "revert": State.REFUSED}
"""What an administrator has done → the state in which a node may stay for that reason."""


def pass_time(world: World, seconds: float) -> None:
    """Advance in steps that grow, as a waiting node's rounds do."""
    end, step_s = world.now + seconds, 1.0
    while world.now < end:
        world.advance(min(step_s, end - world.now))
        step_s *= 1.3


def heal(world: World) -> str:
    """End all faults, and return ``redundant`` or the state in which a node waits for an administrator."""
    for node in world.nodes:
        node.faults.clear()
    allowed = {State.FLAPPING, *(REASONS[excuse] for excuse in world.excuses & REASONS.keys())}
    began = world.now
    while world.now < began + HEAL_S:
        world.advance(1 + (world.now - began) // 10)
        if world.is_redundant:
            return "redundant"
        if "unknowable" in world.excuses:
            return "started without the facts"
        for node in world.nodes:
            if node.state in allowed and world.now > began + 10:
                return node.state.label
    raise Violation("the pair is not redundant, and no node gives a reason")


def run_schedule(seed: int) -> str:
    world = World(seed)
    random = world.random
    kinds = random.sample(FAULTS, 5)
    try:
        for _ in range(random.randint(1, 8)):
            world.inject(random.choice(kinds), random.choice(world.nodes), random.choice(SECONDS))
            pass_time(world, random.choice(SECONDS[:-1]))
        return heal(world)
    except Violation as violation:
        events = (f"{second:7.1f} {node} {text}" for second, node, text in world.trace[-60:])
        violation.add_note("\n".join((f"seed {seed}", *events, *map(str, world.nodes)))[:6000])
        raise


def run_schedules(seeds: range) -> Iterator[str]:
    return map(run_schedule, seeds)
