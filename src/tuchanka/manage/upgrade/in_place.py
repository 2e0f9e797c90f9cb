"""A hand-over after which clients find the service where it was: what follows takes the place of what served.

The cluster software lets go of the clusters meanwhile. Until the side that follows has everything, all can be taken
back; from then on the hand-over only goes forward, and a call that was killed there is gone on with.
"""

import time
from dataclasses import replace
from typing import Protocol

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.health import problems
from tuchanka.errors import LabError
from tuchanka.manage.moves import engine, record
from tuchanka.manage.moves.global_objects import open_databases
from tuchanka.manage.moves.hand_over import sessions_with, take
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.side import Side
from tuchanka.manage.upgrade import logical
from tuchanka.manage.upgrade.maintenance import reconfigurer_of, set_maintenance
from tuchanka.manage.upgrade.vip_exchange import VipExchange
from tuchanka.postgres.psql import psql
from tuchanka.topology.types import Cluster
from tuchanka.waiting import together


class Endpoint(Protocol):
    """What the clients know, and how it gets from one side to the other. Every method is safe to repeat."""

    @property
    def clusters(self) -> tuple[Cluster, ...]:
        """The clusters that take part."""

    @property
    def port(self) -> int:
        """The port of the side that follows, once it has the place."""

    async def prepare(self, lab: Deployment, old: Side, new: Side) -> None:
        """Do what can be done while the old side serves."""

    async def take_back(self, lab: Deployment) -> None:
        """Undo what ``prepare`` did."""

    async def home(self, lab: Deployment) -> str:
        """Return the node with the primary of the side that follows, whether it runs or not."""

    async def swap(self, lab: Deployment, home: str) -> None:
        """Bring the clients to the side that follows, whose databases are still closed; they wait for it."""

    async def adopt(self, lab: Deployment, home: str, progress: Progress) -> Deployment:
        """Let the clusters and the lab know the new order, and return the lab that does."""


def endpoint_of(lab: Deployment, move: Move) -> Endpoint | None:
    """Return the place that changes hands with the move; ``None`` where clients have to be told another one."""
    if move.upgrades:
        return logical.versions(lab, move)
    return VipExchange(move, lab.topology) if move.vips else None


async def hand(
    lab: Deployment, move: Move, endpoint: Endpoint, budget_s: float, progress: Progress
) -> tuple[Deployment, Move, float]:
    """Let the side that follows take the place; return the lab that knows it, and the gap in seconds.

    Raises:
        DeadlineExceeded: over budget; nothing has happened.
        LabError: the other side doesn't follow, or a cluster isn't healthy.
    """
    old, new = await engine.ready(lab, move)
    await together(*(_must_be_healthy(lab, cluster) for cluster in endpoint.clusters))
    move = await engine.prepare(lab, move, old, new, progress)
    record.write(lab.path, replace(move, state="handing over"))
    try:
        for cluster in endpoint.clusters:
            with progress.step("maintenance", cluster.name) as note:
                await set_maintenance(lab, cluster, "on", note)
        await endpoint.prepare(lab, old, new)
        async with sessions_with(old, move.databases) as there, sessions_with(new, move.databases) as here:
            # A server that is stopped in the gap writes there what it hasn't written yet.
            await together(there.admin.ask("checkpoint;"), here.admin.ask("checkpoint;"))
            began = time.monotonic()
            with progress.step("hand over", f"→ {new.name}"):
                done = await take(there, here, move, budget_s)
        # From here on there is one way: the old side is closed, and the new one has everything.
        move = replace(move, turned=done.turned, kept=done.kept)
        record.write(lab.path, replace(move, state="swapping"))
    except BaseException:
        await settle(lab, replace(move, state="handing over"), endpoint, progress)
        raise
    with progress.step("swap", new.machine.name):
        await _serve(lab, move, endpoint, new.machine.name)
    gap = time.monotonic() - began
    return *await _go_on(lab, move, endpoint, progress), gap


async def _must_be_healthy(lab: Deployment, cluster: Cluster) -> None:
    reconfigurer_of(lab, cluster)
    found = problems(await lab.stack_of(cluster).observe(lab, cluster, thorough=True), cluster)
    if found:
        raise LabError(f"isn't healthy: {found[0]}", where=cluster.name, hint="'tuchanka status' shows the whole")


async def settle(lab: Deployment, move: Move, endpoint: Endpoint, progress: Progress) -> tuple[Deployment, Move]:
    """Bring a hand-over to its end that was interrupted."""
    if move.state == "swapping":
        return await _go_on(lab, move, endpoint, progress)
    if move.state == "handing over":
        await engine.take_back(lab, move)
        await endpoint.take_back(lab)
        for cluster in endpoint.clusters:
            with progress.step("healthy", cluster.name) as note:
                await set_maintenance(lab, cluster, "off", note)
        move = replace(move, state="following", turned=None)
        record.write(lab.path, move)
    return lab, await engine.with_marks(lab, move)


async def _serve(lab: Deployment, move: Move, endpoint: Endpoint, home: str) -> None:
    await endpoint.swap(lab, home)
    await psql(lab.machine(home), endpoint.port, open_databases(move.limits))


async def _go_on(lab: Deployment, move: Move, endpoint: Endpoint, progress: Progress) -> tuple[Deployment, Move]:
    """Do all that comes after the hand-over, and let the side that served follow: the way back."""
    home = await endpoint.home(lab)
    await _serve(lab, move, endpoint, home)
    lab = await endpoint.adopt(lab, home, progress)
    with progress.step("turn round", f"→ {move.serving}"):
        old, new = await engine.sides(lab, move)
        return lab, await engine.turn_round(lab, move, old, new)
