"""Rows are deleted by mistake, and looked at as they were a moment before."""

import math
import time
from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from itertools import pairwise

from tuchanka.base.runner import Runner
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.machines.base import Machine, Power
from tuchanka.manage.operations import archive
from tuchanka.measure.events.kinds import PointRestored
from tuchanka.node.archive.aside import Aside
from tuchanka.node.archive.target import Target as PointInTime
from tuchanka.topology.instance import Instance
from tuchanka.trials.faults.conditions import needs_standby
from tuchanka.trials.faults.fault import Fault, HealRank, Target
from tuchanka.trials.faults.marks import has_mark, mark, unmark
from tuchanka.trials.faults.services.archive import wait_for_backup
from tuchanka.trials.faults.services.servers import machines_on
from tuchanka.trials.faults.storage import ask, list_instances, primary_machine

NAME, PORT = "accident", 5499
# Each row is a commit of its own. They are written for about four seconds: some on either side of the time.
WRITE = """\
DROP TABLE IF EXISTS public.tuchanka_accident;
CREATE TABLE public.tuchanka_accident (begun timestamptz);
DO $$ BEGIN
    FOR i IN 1..80 LOOP
        INSERT INTO public.tuchanka_accident VALUES (clock_timestamp());
        COMMIT;
        PERFORM pg_sleep(0.05);
    END LOOP;
END $$;
"""
ROWS = "SELECT extract(epoch FROM begun) FROM public.tuchanka_accident ORDER BY begun"
DELETE = "SELECT extract(epoch FROM clock_timestamp()); DELETE FROM public.tuchanka_accident"
DROP = "DROP TABLE IF EXISTS public.tuchanka_accident"


def differences(begun: Sequence[float], at: float, found: Collection[float]) -> tuple[int, int, int]:
    """Check a PITR to the Unix time ``at``: return the numbers of expected rows, missing rows and surplus rows.

    A row is the time at which its commit began. ``found`` has the recovered rows; ``begun`` has all rows in order,
    and then a time after the last. A row was acknowledged when the next began; the row under way at ``at`` may be
    there or not.
    """
    acknowledged = {row for row, following in pairwise(begun) if following <= at}
    later = {row for row in begun if row > at}
    return len(acknowledged), len(acknowledged.difference(found)), len(later.intersection(found))


async def have_accident(target: Target) -> float:
    """Delete test rows, and recover them by PITR to a temporary server on the target; return the deletion's time."""
    return min(
        [
            await _delete_and_restore(target, machine, instance)
            for machine in target.machines
            for instance in list_instances(target, machine)
        ]
    )


async def _delete_and_restore(target: Target, machine: Machine, instance: Instance) -> float:
    """Write and delete test rows, recover to just before that on a temporary server, and record the comparison.

    The temporary server runs on ``machine``. Return the monotonic time of the deletion.
    """
    await wait_for_backup(target, machine, instance)
    primary = await primary_machine(target, machine, instance)
    aside = Aside(instance.name, instance.postgresql, machine.name, PORT, instance.paths.found)
    mark(target.deployment, NAME, machine.name)
    await ask(primary, instance, WRITE)
    begun = await _times(primary, instance, ROWS)
    deleted_at = time.monotonic()
    deleted = await _times(primary, instance, DELETE)
    at = math.floor(deleted[0]) - 1
    point = PointInTime("time", at=datetime.fromtimestamp(at, UTC))
    began = time.monotonic()
    await archive.restore_aside(target.deployment, instance, point, aside, Silent())
    seconds = time.monotonic() - began
    recovered = await _times(machine, replace(instance, port=PORT), ROWS)
    rows, missing, surplus = differences([*begun, *deleted], at, recovered)
    target.record(
        PointRestored(time.monotonic(), instance.name, machine.name, at, rows, missing, surplus, round(seconds, 2))
    )
    return deleted_at


async def _times(machine: Machine, instance: Instance, sql: str) -> list[float]:
    """Run a query on the machine's copy of the instance, and return its values, which are Unix times."""
    _, answer = await ask(machine, instance, sql)
    return [float(line) for line in answer.split()]


async def forget(target: Target) -> None:
    """Heal the PITR test: remove its temporary servers and its table from the target. No other server is touched."""
    deployment = target.deployment
    for machine in await machines_on(
        machine for machine in target.machines if has_mark(deployment, NAME, machine.name)
    ):
        for instance in list_instances(target, machine):
            await archive.discard_aside(deployment, instance, machine.name, Silent())
            await ask(await primary_machine(target, machine, instance), instance, DROP)
        unmark(deployment, NAME, machine.name)


FAULTS = (
    Fault(
        name=NAME,
        family="services",
        scope="node",
        needs=(Runner, Power),
        does="deletes rows, and recovers the state of one second earlier to a temporary server on a standby's node",
        expect="the service continues; the temporary server has exactly the rows committed before the target time",
        proves="Point-in-time recovery to a temporary server is exact, and does not affect clients.",
        apply=have_accident,
        heal=forget,
        heal_rank=HealRank.DATA,
        unfit=needs_standby,
        role="standby",
        promises=("unhindered", "point in time"),
    ),
)
