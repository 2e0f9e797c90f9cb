"""Compares the soak's replica, and a recovery from its archive, with the acknowledged commits."""

import time
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.machines.base import Machine
from tuchanka.manage.operations.archive import read_status, restore_aside
from tuchanka.manage.operations.outage import query_ranges
from tuchanka.manage.replicas.keepers import read_reports
from tuchanka.measure.analysis.beats import find_lost
from tuchanka.measure.events.kinds import Event, LoadServed
from tuchanka.measure.heartbeat.config import ranges_query
from tuchanka.measure.load import schema
from tuchanka.measure.ranges import Range, joined, length, to_ranges
from tuchanka.node.archive.aside import Aside
from tuchanka.node.archive.target import Target
from tuchanka.node.postgres.psql import psql
from tuchanka.trials.campaign.habit_servers import FAILURES
from tuchanka.trials.campaign.pinned import Writer

ASIDE_PORT, WAIT_S = 5499, 300.0
SENT_LATER = "select count(*) from public.beat where written_mono > {!r};"


class Moment(NamedTuple):
    """A time of the wall clock, between two readings of the clients' monotonic clock. Containers share both."""

    before: float
    wall: datetime
    after: float


class Recovery(NamedTuple):
    """``expected`` commits were acknowledged before the target, and ``surplus`` commits were sent after it."""

    expected: int
    missing: int
    surplus: int

    def list_findings(self) -> list[str]:
        findings = {
            "no commit was acknowledged before the recovery's target": not self.expected,
            f"the recovery lacks {self.missing} acknowledged commits": self.missing,
            f"the recovery has {self.surplus} commits from after its target": self.surplus,
        }
        return [text for text, holds in findings.items() if holds]


def read_clocks() -> Moment:
    return Moment(time.monotonic(), datetime.now(UTC), time.monotonic())


def list_beats(acknowledged: Mapping[int, float], until: float) -> tuple[Range, ...]:
    return to_ranges(number for number, t in acknowledged.items() if t < until)


def list_transfers(events: Sequence[Event], until: float) -> tuple[Range, ...]:
    served = (event for event in events if isinstance(event, LoadServed) and event.t < until)
    return joined(numbers for event in served for numbers in event.acknowledged)


async def count_missing_beats(machine: Machine, port: int, writers: Sequence[Writer], until: float) -> int:
    missing = 0
    for writer in writers:
        found = await query_ranges(machine, port, f"{ranges_query(writer.run)};", writer.instance.paths.heartbeat)
        missing += length(find_lost(list_beats(writer.acknowledged, until), found))
    return missing


async def wait_for_first_backup(lab: Lab) -> None:
    (cluster,) = lab.topology.clusters

    async def has_backup() -> bool:
        return all(status.serving for status in await read_status(lab, cluster, cluster.instances[0]))

    await wait_until(has_backup, deadline_s=WAIT_S, interval_s=3, what="the first backup")


async def check_replica(lab: Lab, writers: Sequence[Writer]) -> list[str]:
    """Return a finding unless the replica follows, and gets every beat that is acknowledged by now."""
    (replica,), port, now, problem = lab.topology.replicas, writers[0].instance.port, time.monotonic(), ""

    async def has_caught_up() -> bool:
        nonlocal problem
        try:
            (report,) = await read_reports(lab, replica.name)
            problem = "" if report.state == "following" else f"{report.state}: {report.reason}"
            if not problem and (missing := await count_missing_beats(lab.machine(replica.name), port, writers, now)):
                problem = f"{missing} acknowledged commits are missing"
        except FAILURES as error:  # its server may restart
            problem = str(error)
        return not problem

    try:
        await wait_until(has_caught_up, deadline_s=WAIT_S, interval_s=2, what="the replica")
    except DeadlineExceeded:
        return [f"the replica {replica.name}: {problem or 'no answer'}"]
    return []


async def check_archive(lab: Lab) -> list[str]:
    """Return a finding for each gap since the first backup, since a recovery reads only the WAL before its target."""
    (cluster,) = lab.topology.clusters
    (status,) = await read_status(lab, cluster, cluster.instances[0], whole=True)
    return [*status.findings, *(f"the archive lacks the WAL from {gap.first} on" for gap in status.gaps if gap.known)]


async def check_recovery(
    lab: Lab, node: str, target: Moment, writers: Sequence[Writer], load_events: Sequence[Event]
) -> Recovery:
    """Recover to a temporary server, as ``archive restore --aside`` does, given the load that ran at the target.

    A commit that was under way at the target may be there or not.
    """
    instance, machine = writers[0].instance, lab.machine(node)
    aside = Aside(instance.name, instance.postgresql, node, ASIDE_PORT, instance.paths.found)
    print(await restore_aside(lab, instance, Target("time", at=target.wall), aside, Silent(), path=""), flush=True)
    transfers = list_transfers(load_events, target.before)
    expected = length(transfers) + sum(length(list_beats(writer.acknowledged, target.before)) for writer in writers)
    missing = length(find_lost(transfers, await query_ranges(machine, ASIDE_PORT, schema.FOUND, schema.DATABASE)))
    missing += await count_missing_beats(machine, ASIDE_PORT, writers, target.before)
    later = await psql(machine, ASIDE_PORT, SENT_LATER.format(target.after), database=instance.paths.heartbeat)
    return Recovery(expected, missing, int(later.stdout))
