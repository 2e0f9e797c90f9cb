"""Finds the logical slots that a planned change of the primary would lose, after waiting for their copies."""

import json
import shlex
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress

from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.quoting import literal
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import apart, wait_until
from tuchanka.cluster.consent import ACCEPTED, Loss, require_consent
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.node.postgres.psql import as_owner, command, psql
from tuchanka.postgres.logical_slots import LOST, TRANSIENT, Slot, SlotState, judge_slots
from tuchanka.postgres.readiness import SLOTS
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

ASK_S, SYNC_S = 10.0, 60.0


async def refuse_leaving_slots(primary: Runner, instance: Instance, databases: Collection[str] | None = None) -> None:
    """Raise ``LossNotConfirmed`` for the logical slots of databases that go to another server, or of all."""
    query = "select slot_name from pg_replication_slots where slot_type = 'logical' and not temporary"
    query += "" if databases is None else f" and database in ({', '.join(map(literal, databases))})"
    names = (await psql(primary, instance.port, f"{query} order by 1;\n")).stdout.split()
    why = "it stays on the old server, and gets no more changes"
    require_consent(Loss.of_slot(instance.name, name, why) for name in names if not TRANSIENT.fullmatch(name))


def describe_loss(instance: Instance, slot: SlotState) -> Loss:
    """Return the loss of a slot that would not survive a change of the primary."""
    return Loss.of_slot(instance.name, slot.name, slot.says.removeprefix(LOST))


async def find_endangered_slots(
    deployment: Deployment, instance: Instance, primary: str, targets: Sequence[str]
) -> list[SlotState]:
    """Return the logical slots on the node ``primary`` that a switchover to one of the ``targets`` would lose.

    There are none if that node has a standby. A server that doesn't answer is left out.
    """
    paths = instance.paths
    client = f"{as_owner(paths)} {shlex.join(command(instance.port, programs=paths.programs, sockets=paths.sockets))}"

    async def read_slots(node: str) -> tuple[str, list[Slot]]:
        query = f"select {SLOTS} where pg_is_in_recovery() = {node != primary};\n"
        done = await deployment.machine(node).run(["sh", "-c", client], stdin=query.encode(), timeout=ASK_S)
        return node, json.loads(done.stdout or "[]")

    answers, _ = await apart(*map(read_slots, (primary, *targets)))
    slots = dict(answers)
    return [slot for slot in judge_slots(instance, slots.pop(primary, []), slots) if not slot.survives]


async def wait_for_slots(
    deployment: Deployment, instance: Instance, primary: str, targets: Sequence[str], note: Note
) -> list[SlotState]:
    """Wait up to ``SYNC_S`` for the primary's logical slots to reach the standbys ``targets``.

    Return the slots that a switchover would still lose; ``note`` shows them meanwhile.

    Raises:
        LossNotConfirmed: the user has not accepted the loss of each of them.
    """
    endangered: list[SlotState] = []
    accepted = ACCEPTED.get() or ()

    async def is_settled() -> bool:
        endangered[:] = await find_endangered_slots(deployment, instance, primary, targets)
        note("; ".join(f"the slot {slot.name} {slot.says}" for slot in endangered))
        return not any(slot.syncing and describe_loss(instance, slot) not in accepted for slot in endangered)

    with suppress(DeadlineExceeded):  # the result names the slots
        await wait_until(is_settled, deadline_s=SYNC_S, interval_s=1, what="the synchronization of the slots")
    require_consent(describe_loss(instance, slot) for slot in endangered)
    return endangered


async def wait_for_node_slots(deployment: Deployment, cluster: Cluster, node: str, note: Note) -> None:
    """Call ``wait_for_slots`` for each primary on a node that is about to give its primaries up."""
    for instance, _, targets in _list_departures(cluster.instances, [node]):
        await wait_for_slots(deployment, instance, node, targets, note)


async def check_slots_before_absence(
    deployment: Deployment, cluster: Cluster, nodes: Collection[str], progress: Progress
) -> None:
    """Before any change, wait for the logical slots of the primaries on nodes that will leave, one at a time.

    Raises:
        LossNotConfirmed: such a slot would be lost.
    """
    for instance, node, targets in _list_departures(cluster.instances, nodes):
        if await find_endangered_slots(deployment, instance, node, targets):
            with progress.step("slots", instance.name) as note:
                await wait_for_slots(deployment, instance, node, targets, note)


async def find_slot_losses(
    deployment: Deployment, instances: Iterable[Instance], nodes: Collection[str]
) -> dict[Loss, SlotState]:
    """Return the loss and the state of each logical slot that would be lost if the primaries left these nodes now."""
    return {
        describe_loss(instance, slot): slot
        for instance, node, targets in _list_departures(instances, nodes)
        for slot in await find_endangered_slots(deployment, instance, node, targets)
    }


def _list_departures(instances: Iterable[Instance], nodes: Collection[str]) -> list[tuple[Instance, str, list[str]]]:
    """Return (instance, node, the instance's other nodes) for each instance on each of these nodes."""
    return [
        (instance, node, [name for name in instance.nodes if name != node])
        for instance in instances
        for node in instance.nodes
        if node in nodes
    ]
