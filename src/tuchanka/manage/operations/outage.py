"""Follows the heartbeat, to tell whether the service is stable, and to measure the outage of a planned operation."""

import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Literal

from tuchanka.base.errors import DeploymentError, NoWay, TuchankaError
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.waiting import truth, wait_until
from tuchanka.cluster.contract.stack import primary_of, stack_of
from tuchanka.cluster.deployment.hold import LockLost
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.base import Node
from tuchanka.manage.heartbeat import configure, recording
from tuchanka.manage.procedure.owed import note_owed
from tuchanka.measure.analysis.beats import STABLE_S, OpenBeats, find_lost
from tuchanka.measure.analysis.checks.service import BLIND_S
from tuchanka.measure.analysis.outages import is_fresh, longest_gap, longest_without, outages
from tuchanka.measure.events.kinds import CommitsCounted, Event, Read, Write
from tuchanka.measure.heartbeat.config import ranges_query
from tuchanka.measure.ranges import length, to_ranges
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

STEADY_BEATS = 20


class ServiceWatch:
    """Tracks, from the heartbeat's events, since when an instance's writes and fresh reads have succeeded."""

    def __init__(self, instance: str, vips: tuple[str, ...]) -> None:
        """Track an instance's test writes (stream ""), and the test reads through each of its standby ``vips``."""
        self.instance = instance
        self.good_since: dict[str, float | None] = dict.fromkeys(("", *vips))
        self.good_beats = 0
        self.beats = OpenBeats()

    def feed(self, event: Event) -> None:
        """Update the watch with an event of the heartbeat."""
        match event:
            case Write(instance=self.instance):
                good = event.outcome == "acknowledged"
                self.good_beats = self.good_beats + 1 if good else 0
                self.beats.end(event.seq)
                self._set("", good, event.t)
            case Read(instance=self.instance):
                self._set(event.vip, is_fresh(event), event.t)

    def _set(self, stream: str, good: bool, t: float) -> None:
        """Note a success or failure at time ``t`` for a stream: "" for the writes, or a VIP's name for its reads."""
        if not good:
            self.good_since[stream] = None
        elif self.good_since.get(stream) is None:
            self.good_since[stream] = t

    @property
    def steady(self) -> bool:
        """Whether enough test writes in a row were acknowledged, and the last read through each VIP was fresh."""
        return self.good_beats >= STEADY_BEATS and all(since is not None for since in self.good_since.values())

    def is_stable(self, now: float) -> bool:
        """Whether writes and fresh reads have all been good for STABLE_S."""
        return all(since is not None and now - since >= STABLE_S for since in self.good_since.values())

    def describe_missing(self) -> str:
        """Describe the writes and reads that fail."""
        bad = [name for name, since in self.good_since.items() if since is None]
        names = [f"reads through {name}" if name else "writes" for name in bad]
        return f"no {' and no '.join(names)}" if names else "not stable yet"


def are_steady(watches: Iterable[ServiceWatch]) -> bool:
    """Say whether each watched instance has acknowledged enough test writes in a row, and serves fresh reads."""
    return all(watch.steady for watch in watches)


def are_stable(watches: Iterable[ServiceWatch], now: float) -> bool:
    """Whether the service of every instance is good and has stayed so."""
    return all(watch.is_stable(now) for watch in watches)


def describe_missing(watches: Iterable[ServiceWatch]) -> str:
    """Describe the writes and reads that fail, instance by instance."""
    bad = [watch for watch in watches if any(since is None for since in watch.good_since.values())]
    return "; ".join(f"{watch.instance}: {watch.describe_missing()}" for watch in bad) or "not stable yet"


# The outage that a planned operation caused: the heartbeat runs from before its begin until the service is back.

STEADY_S = 30.0
BACK_S = 60.0


@dataclass(frozen=True, slots=True)
class Gap:
    """The outage that the heartbeat saw. Times are exact to one beat, which is 0.05 s at the default rate.

    ``write_s`` (0 where no write was refused) and ``read_s`` (of the standby VIP that had the longest) are from the
    first beat due that failed to the first good answer after it, the longest if there were several; None where the
    service did not come back, or where it is ``unobserved``: the heartbeat stalled, and saw no outage.
    ``lost``: acknowledged writes that the primary doesn't have afterwards. ``warned``: acknowledged with a warning.
    """

    write_s: float | None
    read_s: float | None
    acknowledged: int
    lost: int
    indeterminate: int
    warned: int = 0
    unobserved: tuple[Literal["writes", "reads"], ...] = ()


@dataclass(frozen=True, slots=True)
class Watched[T]:
    """The result of an operation, when it ``began`` on the monotonic clock, and its outage, if that was measured."""

    result: T
    began: float
    gap: Gap | None


async def watch_outage[T](
    deployment: Deployment,
    cluster: Cluster,
    instance: Instance,
    act: Callable[[], Awaitable[T]],
    progress: Progress,
    *,
    measure: bool = True,
    must_measure: bool = False,
) -> Watched[T]:
    """Run ``act`` while the heartbeat client writes to the instance, and return its result with the outage seen.

    Without ``measure`` it only runs ``act``, as in a fault trial, which has its own heartbeat. A failed measurement
    leaves the outage None and does not stop the operation; it raises ``TuchankaError`` only with ``must_measure``.
    """
    done: list[Watched[T]] = []
    failures: list[BaseException] = []

    async def act_once() -> T:
        began = time.monotonic()
        try:
            done.append(Watched(await act(), began, None))
        except BaseException as failure:
            failures.append(failure)
            raise
        return done[0].result

    if measure:
        try:
            return await _measure(deployment, cluster, instance, act_once, progress)
        except TuchankaError as error:
            if failures and failures[0] is not error:
                raise failures[0] from error
            if failures or must_measure or isinstance(error, LockLost):
                raise
            with progress.step("heartbeat", instance.name) as note:
                note(f"not measured: {error}")
            if not isinstance(error, NoWay):
                note_owed(f"the outage of {instance.name} is unknown, so check your clients: {error.what}")
    if not done:
        await act_once()
    return done[0]


async def watch_outages(
    deployment: Deployment, instances: Sequence[Instance], work: Callable[[], Awaitable[object]], progress: Progress
) -> dict[str, Gap]:
    """Do the work while the heartbeat writes to each of the instances, and return the outages that were measured."""
    if not instances:
        await work()
        return {}
    *others, last = instances
    cluster = deployment.topology.cluster_with_instance(last.name)
    inner = partial(watch_outages, deployment, others, work, progress)
    done = await watch_outage(deployment, cluster, last, inner, progress)
    return done.result | ({last.name: done.gap} if done.gap else {})


async def _measure[T](
    deployment: Deployment, cluster: Cluster, instance: Instance, act: Callable[[], Awaitable[T]], progress: Progress
) -> Watched[T]:
    """Run ``act`` under the heartbeat's test writes and reads; return its result, the outage and the lost commits.

    Waits for steady service before it, and for stable service after it.
    """
    watch = ServiceWatch(instance.name, tuple(vip.name for vip in instance.standby_vips))
    events: list[Event] = []

    def sink(event: Event) -> None:
        events.append(event)
        watch.feed(event)

    def why_not() -> str:
        error = next((event.error for event in reversed(events) if isinstance(event, Write)), "")
        return watch.describe_missing() + (f" ({error})" if error else "")

    steady, back = truth(lambda: watch.steady), truth(lambda: watch.is_stable(time.monotonic()))
    config = configure(deployment, [(cluster, instance)], rate=2 * deployment.topology.heartbeat.rate)
    async with recording(deployment, config, sink):
        with progress.step("heartbeat", instance.name):
            await wait_until(steady, deadline_s=STEADY_S, what="a steady heartbeat", why_not=why_not)
        since = time.monotonic()
        result = await act()
        until = time.monotonic()
        with progress.step("service", instance.name):
            await wait_until(back, deadline_s=BACK_S, what="the recovery of the service", why_not=why_not)
    primary = primary_of(await stack_of(cluster).read_roles(deployment, cluster, instance))
    if primary is None:
        what = f"{instance.name} has no primary to count commits on"
        raise DeploymentError(what, where=cluster.name, code="no-primary")
    counted = await count_commits(
        deployment, cluster, instance, primary=primary, run=config.run, trial=0, up_to=watch.beats.settled
    )
    return Watched(result, since, measure_gap(events, since, until, counted))


def measure_gap(events: Iterable[Event], since: float, until: float, counted: CommitsCounted) -> Gap:
    """Return the outage in one instance's heartbeat, for an operation between two monotonic times. Pure."""
    every = list(events)
    writes = tuple(sorted((event for event in every if isinstance(event, Write)), key=lambda write: write.seq))
    write_outages = [outage for outage in outages(writes) if outage.known >= since]
    reads = sorted(
        (event for event in every if isinstance(event, Read) and event.t >= since), key=lambda read: read.due
    )
    acknowledged = [write.seq for write in writes if write.outcome == "acknowledged"]
    gap = Gap(
        write_s=_find_longest(
            [None if outage.over is None else outage.over - outage.began for outage in write_outages]
        ),
        read_s=_find_longest(
            [
                longest_without([read for read in reads if read.vip == vip], is_fresh)
                for vip in {read.vip for read in reads}
            ]
        ),
        acknowledged=len(acknowledged),
        lost=length(find_lost(to_ranges(acknowledged), counted.ranges)),
        indeterminate=sum(1 for write in writes if write.outcome == "indeterminate" and write.t >= since),
        warned=sum(1 for write in writes if write.outcome == "warned"),
    )
    beats = [(write.due, write.due) for write in writes]
    end = max([until, *(write.due for write in writes)])  # a fault's outage may follow its injection
    if longest_gap(beats, since, end) <= BLIND_S:
        return gap
    if gap.write_s == 0:
        gap = replace(gap, write_s=None, unobserved=("writes",))
    if gap.read_s == 0 and any(isinstance(event, Read) for event in every):
        gap = replace(gap, read_s=None, unobserved=(*gap.unobserved, "reads"))
    return gap


def _find_longest(gaps: list[float | None]) -> float | None:
    """Return the longest outage; ``None``, an outage that did not end, is longer than any other."""
    known = [gap for gap in gaps if gap is not None]
    return None if len(known) < len(gaps) else round(max(known, default=0.0), 3)


async def count_commits(
    deployment: Deployment, cluster: Cluster, instance: Instance, *, primary: str, run: str, trial: int, up_to: int
) -> CommitsCounted:
    """Return the sequence numbers of the heartbeat's test writes, of the run ``run``, that the node ``primary`` has.

    The event also records the ``trial``'s number, and ``up_to``, the last number sent.
    """
    machine = deployment.machine(cluster.node(primary).name)
    paths = instance.paths
    ranges = await query_ranges(machine, instance.port, ranges_query(run) + ";\n", paths.heartbeat, paths.sockets)
    return CommitsCounted(time.monotonic(), trial, instance.name, primary, up_to, ranges)


async def query_ranges(
    machine: Node, port: int, query: str, database: str, sockets: str = PG_SOCKETS
) -> list[list[int]]:
    """Run a query that returns one closed range of numbers in each row, and return the ranges."""
    result = await psql(machine, port, query, database=database, sockets=sockets)
    return [[int(number) for number in row.split("|")] for row in result.stdout.split()]
