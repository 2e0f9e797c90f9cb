"""The writers beside the heartbeat: one is pinned to the old primary's own address, and one cancels slow commits."""

import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.manage.heartbeat import configure, recording
from tuchanka.manage.operations.outage import count_commits
from tuchanka.measure.analysis.beats import find_lost
from tuchanka.measure.events.kinds import CancellingWritesCounted, Event, PinnedWritesCounted, Write
from tuchanka.measure.ranges import length, to_ranges
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster
from tuchanka.trials.campaign.evidence import ask_primary

RATE = 5.0
"""Writes per second. Each write that waits for a standby holds one of the server's connections."""


@dataclass(slots=True)
class Writer:
    """A writer to one address. ``acknowledged`` maps the number of each acknowledged write to the time of that.

    ``cancelled`` counts the commits whose wait for the standby was cancelled.
    """

    deployment: Deployment
    cluster: Cluster
    instance: Instance
    run: str
    acknowledged: dict[int, float] = field(default_factory=dict)
    cancelled: int = 0

    def note(self, event: Event) -> None:
        """Record when a write of the test client was acknowledged, or count it if its commit wait was cancelled."""
        if isinstance(event, Write) and event.outcome == "acknowledged":
            self.acknowledged[event.seq] = event.t
        if isinstance(event, Write) and event.outcome == "warned":
            self.cancelled += 1

    async def count_lost(self) -> int:
        """Return how many of the writes that are acknowledged by now the instance's primary lacks."""
        acknowledged = to_ranges(sorted(self.acknowledged))

        async def count(primary: str) -> int:
            stored = await count_commits(
                self.deployment, self.cluster, self.instance, primary=primary, run=self.run, trial=0, up_to=0
            )
            return length(find_lost(acknowledged, stored.ranges))

        return await ask_primary(self.deployment, self.cluster, self.instance, count, what="to count commits on")


@asynccontextmanager
async def write_to(
    deployment: Deployment, cluster: Cluster, instance: Instance, address: object, rate: float = RATE
) -> AsyncIterator[Writer]:
    """Run a test client that writes ``rate`` rows a second directly to ``address``; yield its record of commits."""
    config = configure(deployment, [(cluster, instance)], rate=rate)
    direct = replace(config.instances[0], proxy_port=0, is_pooled=False, vip="", proxy_vip=None)
    pinned = replace(direct, primary=str(address), readers=(), probes=(), attributes="any")
    writer = Writer(deployment, cluster, instance, config.run)
    async with recording(deployment, replace(config, instances=(pinned,)), writer.note):
        yield writer


@asynccontextmanager
async def pin_writer(
    deployment: Deployment,
    cluster: Cluster,
    instance: Instance,
    node: str | None,
    trial: int,
    add: Callable[[Event], None],
) -> AsyncIterator[None]:
    """Write directly to ``node`` during the block, then ``add`` an event with the acknowledged writes that were lost.

    Nothing is done if ``node`` is ``None``.
    """
    if node is None:
        yield
        return
    async with write_to(deployment, cluster, instance, cluster.node(node).address) as writer:
        yield
    lost = await writer.count_lost()
    add(PinnedWritesCounted(time.monotonic(), trial, instance.name, node, len(writer.acknowledged), lost))


@asynccontextmanager
async def run_cancelling_client(
    deployment: Deployment, cluster: Cluster, instance: Instance, trial: int, add: Callable[[Event], None]
) -> AsyncIterator[None]:
    """During the block, run a client that cancels its slow commits; then ``add`` an event with its lost writes."""
    config = configure(deployment, [(cluster, instance)], rate=RATE)
    cancelling = replace(config.instances[0], readers=(), probes=(), vip="", proxy_vip=None, cancels=True)
    writer = Writer(deployment, cluster, instance, config.run)
    async with recording(deployment, replace(config, instances=(cancelling,)), writer.note):
        yield
    lost, acknowledged = await writer.count_lost(), len(writer.acknowledged)
    add(CancellingWritesCounted(time.monotonic(), trial, instance.name, writer.cancelled, acknowledged, lost))
