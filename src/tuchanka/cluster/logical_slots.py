"""Finds the logical slots that a planned change of the primary would lose, after waiting for their copies."""

import json
import shlex
from collections.abc import Sequence
from contextlib import suppress

from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.waiting import apart, wait_until
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.node.postgres.psql import as_owner, command
from tuchanka.postgres.logical_slots import Slot, SlotState, judge_slots
from tuchanka.postgres.readiness import SLOTS
from tuchanka.topology.types import Cluster, Instance

ASK_S, SYNC_S = 10.0, 60.0


async def find_endangered_slots(
    deployment: Deployment, instance: Instance, primary: str, targets: Sequence[str]
) -> list[SlotState]:
    """Return the slots that a target lacks; none if ``primary`` is a standby. A silent server is left out."""
    paths = instance.paths
    psql = f"{as_owner(paths)} {shlex.join(command(instance.port, programs=paths.programs, sockets=paths.sockets))}"

    async def read_slots(node: str) -> tuple[str, list[Slot]]:
        query = f"select {SLOTS} where pg_is_in_recovery() = {node != primary};\n"
        done = await deployment.machine(node).run(["sh", "-c", psql], stdin=query.encode(), timeout=ASK_S)
        return node, json.loads(done.stdout or "[]")

    answers, _ = await apart(*map(read_slots, (primary, *targets)))
    slots = dict(answers)
    return [slot for slot in judge_slots(instance, slots.pop(primary, []), slots) if not slot.survives]


async def wait_for_slots(
    deployment: Deployment, instance: Instance, primary: str, targets: Sequence[str], note: Note
) -> list[SlotState]:
    """Wait up to ``SYNC_S`` for the slots that are being synchronized; note and return those that would be lost."""
    endangered: list[SlotState] = []

    async def is_settled() -> bool:
        endangered[:] = await find_endangered_slots(deployment, instance, primary, targets)
        note("; ".join(f"the slot {slot.name} {slot.says}" for slot in endangered))
        return not any(slot.syncing for slot in endangered)

    with suppress(DeadlineExceeded):  # the result names the slots
        await wait_until(is_settled, deadline_s=SYNC_S, interval_s=1, what="the synchronization of the slots")
    return endangered


async def wait_for_node_slots(deployment: Deployment, cluster: Cluster, node: str, note: Note) -> None:
    """Wait for the failover slots of the primaries on a node that is about to give them up."""
    for instance in cluster.instances:
        if instance.failover_slots and node in instance.nodes:
            await wait_for_slots(deployment, instance, node, [name for name in instance.nodes if name != node], note)
