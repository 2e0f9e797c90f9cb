"""The manual's table and picture of a node's states. The arrows are what the shipped ``decide`` does."""

from collections.abc import Iterator
from itertools import pairwise

from tests.stacks.pacemaker.states.schedules import heal, pass_time
from tests.stacks.pacemaker.states.world import World
from tuchanka.node.rejoin.decision import State

SCENES = (
    [("off", 0, 12)],
    [("blackout", 0, 40)],
    [("cut", 0, 0), ("no witness", 0, 20), ("no corosync", 0, 20)],
    [("off", 1, 90), ("off", 0, 5)],
    [("off", 1, 5), ("full", 1, 40)],
    [("failing", 1, 14), ("off", 1, 2)],
    [("paused", 1, 40), ("off", 1, 2)],
    [("stop", 1, 1)],
)
"""Each scene is a list of (fault, node, seconds)."""
COLOURS = {"Pacemaker": "#d7ecd9", "the rejoin": "#dce8f7", "a command": "#fbefd0", "an administrator": "#f8dcda"}
ROW, LEFT, WIDTH, HEIGHT = 44, 230, 170, 28


def list_state_rows() -> Iterator[list[str]]:
    for state in State:
        meaning = state.value
        remedy = meaning.advice.todo.format(node="NODE", cluster="CLUSTER").replace("'", "`")
        yield [f"`{state.label}`" + "\\*" * meaning.alarms, meaning.owner, meaning.description, remedy]


def list_transitions() -> list[tuple[str, str]]:
    labels, transitions = {state.label for state in State}, set()
    for scene in SCENES:
        world = World(0)
        for fault, number, seconds in scene:
            world.inject(fault, world.nodes[number], seconds)
            pass_time(world, 3)
        pass_time(world, 100)
        heal(world)
        pass_time(world, 2)
        for node in world.nodes:
            states = [text for _, name, text in world.trace if name == node.name and text in labels]
            transitions |= {*pairwise([State.WORKING.label, *states])}
    return sorted((source, target) for source, target in transitions if source != target)


def draw_states() -> str:
    """Draw the states in one column; arrows go down on the right, and up on the left."""
    transitions = list_transitions()
    order = [
        State.WORKING,
        *(state for state in State if state not in {State.WORKING, State.REPAIRING}),
        State.REPAIRING,
    ]
    states = [state for state in order if any(state.label in pair for pair in transitions)]
    rows = {state.label: 30 + ROW * number for number, state in enumerate(states)}
    parts = []
    for source, target in transitions:
        start, end = rows[source], rows[target]
        x, side = (LEFT + WIDTH, 1) if end > start else (LEFT, -1)
        bend = x + side * (24 + abs(end - start) * 3 // 8)
        start, end = start + 6 * side, end - 6 * side
        parts.append(f'<path d="M{x} {start}C{bend} {start} {bend} {end} {x} {end}" marker-end="url(#tip)"/>')
    boxes = [(LEFT, rows[state.label], state.value.owner, state.label) for state in states]
    boxes += [(LEFT + WIDTH + 240, 30 + 34 * row, owner, f"owner: {owner}") for row, owner in enumerate(COLOURS)]
    for x, y, owner, text in boxes:
        box = f'x="{x}" y="{y - HEIGHT // 2}" width="{WIDTH}" height="{HEIGHT}" rx="6" fill="{COLOURS[owner]}"'
        label = f'x="{x + WIDTH // 2}" y="{y + 4}" fill="#111" stroke="none" text-anchor="middle"'
        parts.append(f"<rect {box}/><text {label}>{text}</text>")
    size = f'width="{LEFT + 2 * WIDTH + 250}" height="{ROW * len(states) + 16}"'
    tip = 'id="tip" viewBox="0 0 8 8" refX="8" refY="4" markerWidth="7" markerHeight="7" orient="auto"'
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">',
        f'<marker {tip}><path d="M0 0L8 4L0 8z" fill="#556"/></marker><rect {size} fill="#fff"/>',
        '<g fill="none" stroke="#556">',
    )
    return "\n".join((*head, *parts, "</g></svg>\n"))
