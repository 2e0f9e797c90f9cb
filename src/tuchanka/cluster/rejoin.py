"""Keeps nodes from beginning an automatic rejoin while a command works on their cluster."""

import asyncio
from contextlib import suppress

from tuchanka.base.waiting import apart, paced
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.node.rejoin.files import PAUSE, RESUME

ANSWER_S = 5.0


async def pause_rejoin(deployment: Deployment) -> None:
    """Pause until ``resume_rejoin``, a reboot, or on servers the end of the lock. A running attempt continues."""
    await _tell_nodes(deployment, PAUSE)


async def resume_rejoin(deployment: Deployment) -> None:
    """Let the nodes rejoin again, also while the command still holds the lock."""
    await _tell_nodes(deployment, RESUME)


async def _tell_nodes(deployment: Deployment, script: str) -> None:
    """A node that does not answer is left out: a command that restores that node pauses it then."""
    healing = [cluster for cluster in deployment.topology.clusters if cluster.heals_itself]
    nodes = [node.name for cluster in healing if not cluster.traits.always_starts_on_boot for node in cluster.nodes]
    machines = [deployment.machine(name) for name in nodes if deployment.made(name)]
    with suppress(TimeoutError):
        async with asyncio.timeout(paced(ANSWER_S)):
            await apart(*(machine.run(["sh", "-c", script, "rejoin"]) for machine in machines))
