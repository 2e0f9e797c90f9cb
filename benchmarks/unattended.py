"""Four events on an idle pair, without any command: ``sudo .venv/bin/python benchmarks/unattended.py --out DIR``.

The labs run in turn: the example pair, and Patroni's tightest synchronous pair. An event's write outage is the sum of
all gaps between acknowledged commits. Redundancy counts from the return of the power, or else from the event, to a
lasting synchronous standby. Takes about a quarter of an hour, and removes its labs.
"""

import argparse
import asyncio
import statistics
import sys
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import pairs
from results import LOAD, watch_host

from measure import tuchanka
from tuchanka.api.call import Call
from tuchanka.api.opening import lock_lab
from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.waiting import truth, wait_until
from tuchanka.cluster.contract.stack import find_standby_and_primary, stack_of
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.rejoin import pause_rejoin, reset_rejoin, resume_rejoin
from tuchanka.machines.slowness import STRETCHES, wait_for_slow_machines
from tuchanka.manage.heartbeat import configure, recording
from tuchanka.measure.events.kinds import Event, Streaming
from tuchanka.trials.campaign.evidence import keep_evidence
from tuchanka.trials.campaign.pinned import Writer
from tuchanka.trials.campaign.unattended import wait_for_rejoin
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.targets import make_target

FAST, POWER_LOSS = "Pacemaker, fast", "power loss of the primary"
TOPOLOGIES = pairs.TOPOLOGIES | {FAST: f'profile = "fast"\n{pairs.PACEMAKER}'}
EVENTS = {
    "crash of PostgreSQL": ("kill-postgres", "primary", 0),
    "switchover": ("switchover", "cluster", 0),
    "power loss of the standby": ("power-off", "standby", 35),
    POWER_LOSS: ("power-off", "primary", 35),
}
"""The fault, its target, and its seconds. Both nodes boot in each round, so that no crash counts as repeated."""
ROUNDS = 3
GAP_S, SILENT_S, LASTING_S = 0.5, 2.0, 5.0
GIVE_UP_S = 1800.0
"""On a slow host, Patroni's rewind of a busy pair alone takes over five minutes."""


class Figures(NamedTuple):
    outage_s: float
    redundancy_s: float


class Client:
    """The heartbeat's commits, and since when the primary has had a synchronous standby without a break."""

    def __init__(self, writer: Writer) -> None:
        self.writer, self.synchronous_since, self.synchronous_at = writer, 0.0, 0.0
        self.states: list[Streaming] = []

    def note(self, event: Event) -> None:
        self.writer.note(event)
        if not isinstance(event, Streaming):
            return
        self.states.append(event)
        if not event.is_synchronous:
            self.synchronous_at = 0.0
            return
        if event.t > self.synchronous_at + SILENT_S:
            self.synchronous_since = event.t
        self.synchronous_at = event.t

    async def wait_for_redundancy(self, since: float) -> float:
        """Return how long after ``since`` the pair became synchronous for good."""

        def is_redundant() -> bool:
            serves = next(reversed(self.writer.acknowledged.values()), 0) > time.monotonic() - SILENT_S
            return serves and self.synchronous_at > max(since, self.synchronous_since) + LASTING_S

        await wait_until(truth(is_redundant), deadline_s=GIVE_UP_S, what="a synchronous standby")
        return max(0.0, self.synchronous_since - since)

    def sum_outages(self, since: float, excused_until: float = 0.0) -> float:
        """Add up the gaps from ``since`` until now, without their parts before ``excused_until``.

        If no gap exceeds ``GAP_S``, return the longest gap.
        """
        times = [since, *sorted(t for t in self.writer.acknowledged.values() if t > since), time.monotonic()]
        gaps = [max(0.0, b - max(a, excused_until)) for a, b in pairwise(times) if b - a > GAP_S]
        return sum(gaps) if gaps else max(b - a for a, b in pairwise(times))


@contextmanager
def create_lab(folder: Path, topology: str, **passwords: str) -> Iterator[Lab]:
    """Give a new lab, whose nodes may rejoin although the lab is locked. Like a command, wait for a slow node.

    ``passwords`` are those of declared roles.
    """
    folder.mkdir(parents=True)
    (folder / "topology.toml").write_text(topology, encoding="utf-8")
    for role, password in passwords.items():
        (file := folder / f"{role}.password").touch(0o600)
        file.write_text(password, encoding="utf-8")
    try:
        tuchanka(folder / "lab", "--topology", str(folder / "topology.toml"), "up")
        with lock_lab(Call(lab=folder / "lab")) as lab, wait_for_slow_machines(STRETCHES):
            asyncio.run(resume_rejoin(lab))
            yield lab
    finally:
        if (folder / "lab/lab.json").exists():
            tuchanka(folder / "lab", "destroy", "--yes")


@asynccontextmanager
async def run_client(lab: Lab) -> AsyncIterator[Client]:
    (cluster,) = lab.topology.clusters
    config = configure(lab, [(cluster, cluster.instances[0])])
    client = Client(Writer(lab, cluster, cluster.instances[0], config.run))
    async with recording(lab, config, client.note):
        await client.wait_for_redundancy(time.monotonic())
        yield client


async def find_roles(lab: Lab) -> tuple[str, str]:
    """Return the standby and the primary."""
    (cluster,) = lab.topology.clusters
    roles = await stack_of(cluster).read_roles(lab, cluster, cluster.instances[0])
    return find_standby_and_primary(cluster, cluster.instances[0], roles)


async def measure_event(lab: Lab, client: Client, event: str) -> Figures:
    (cluster,), (name, role, seconds) = lab.topology.clusters, EVENTS[event]
    (standby, primary), fault = await find_roles(lab), CATALOGUE[name]
    hit = {"primary": primary, "standby": standby}.get(role, cluster.name)
    if fault.family == "operations":  # as the operation's own command does
        await pause_rejoin(lab, cluster, command="switchover")
    target, began = make_target(lab, cluster, cluster.instances[0], fault, hit, primary), time.monotonic()
    took_effect = await fault.apply(target)
    await asyncio.sleep(seconds)
    back = time.monotonic()
    await fault.heal(target)
    if fault.family == "operations":
        await resume_rejoin(lab, cluster)
    await client.wait_for_redundancy(back)
    if problem := await wait_for_rejoin(lab, cluster):
        raise DeadlineExceeded(problem)
    redundancy_s = await client.wait_for_redundancy(back)
    outage_s = client.sum_outages(began)
    if not seconds:  # no machine was away, so redundancy counts from the event itself
        redundancy_s = max(outage_s, client.synchronous_since - took_effect)
    return Figures(outage_s, redundancy_s)


async def measure_events(lab: Lab, events: Sequence[str], folder: Path, rounds: int) -> dict[str, list[Figures]]:
    """Return event → its trials. A lost commit, or a pair that needs a command, ends the program."""
    trials: dict[str, list[Figures]] = {event: [] for event in events}
    async with run_client(lab) as client:
        for event in [*events] * rounds:
            if event == events[0]:
                await reset_rejoin(lab, lab.topology.clusters[0])
            try:
                trials[event].append(await measure_event(lab, client, event))
            except DeadlineExceeded as error:
                kept = await keep_evidence(lab, lab.topology.clusters[0], folder, 1)
                sys.exit(f"{event}: {error}; see {folder / kept}")
            print(f"{folder.name}, {event}: {describe(trials[event])}", flush=True)
    await keep_evidence(lab, lab.topology.clusters[0], folder, 1)
    if lost := await client.writer.count_lost():
        sys.exit(f"{lost} acknowledged commits are lost; see {folder}")
    return trials


def describe(trials: Sequence[Figures]) -> str:
    outages, waits = zip(*trials, strict=True)
    outage = f"{statistics.median(outages):.1f} s ({min(outages):.1f} to {max(outages):.1f})"
    return f"{outage}, redundant after {statistics.median(waits):.0f} s ({min(waits):.0f} to {max(waits):.0f})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=lambda text: Path(text).resolve(), required=True)
    out = parser.parse_args().out
    for name in pairs.TOPOLOGIES:
        with create_lab(out / name, TOPOLOGIES[name]) as lab:
            asyncio.run(measure_events(lab, [*EVENTS], out / name, ROUNDS))
    if objection := LOAD.find_objection():
        sys.exit(f"the figures are unreliable, because {objection}")


if __name__ == "__main__":
    watch_host()
    main()
