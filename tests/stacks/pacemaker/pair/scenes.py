"""What the directed tests do to a simulated pair, and read from it."""

import json
from typing import Any

from tests.stacks.pacemaker.pair.simulation.actions import end_fault, inject
from tests.stacks.pacemaker.pair.simulation.node import Node
from tests.stacks.pacemaker.pair.simulation.pacemaker import PROMOTE_S, Request
from tests.stacks.pacemaker.pair.simulation.world import World


def ask(node: Node, text: str, seconds: float = PROMOTE_S) -> str:
    """Return the keeper's answer to an agent."""
    request = Request(text)
    node.requests.append(request)
    node.keeper_process.wake()
    node.world.wait_until(lambda: request.answer, seconds)
    return request.answer


def read_report(node: Node) -> dict[str, Any]:
    return json.loads(node.disk.files[node.files.report])


def measure_outage(world: World, seconds: float) -> float:
    """Let time pass, and return the longest time without an acknowledged commit."""
    began = world.clock.now
    world.run(seconds)
    return max(world.judge.list_outages(began))


def list_times(node: Node, text: str) -> list[float]:
    """Return when the node had events with this text."""
    return [time for time, name, event in node.world.trace if name == node.name and text in event]


def go_alone(primary: Node) -> None:
    """Have the primary acknowledge commits that the standby lacks. Both nodes stay members."""
    inject("no replication", primary)
    primary.server.stream = None
    primary.world.run(1.5)
    assert not primary.world.judge.has_every_commit(primary.peer)


def reconnect(primary: Node) -> None:
    end_fault("no replication", primary)


def demote(node: Node) -> None:
    """Demote a primary, and keep Pacemaker from acting by itself."""
    node.world.is_adversarial = True
    inject("demote", node)
    node.world.run(0.5)
