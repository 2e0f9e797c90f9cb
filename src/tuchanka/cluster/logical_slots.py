"""Finds the logical slots that a planned change of the primary would lose, after waiting for their copies."""

import json
import shlex
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from contextvars import ContextVar

from tuchanka.base.errors import DeadlineExceeded, NotConfirmed
from tuchanka.base.quoting import literal
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import apart, wait_until
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.node.postgres.psql import as_owner, command, psql
from tuchanka.postgres.logical_slots import LOST, TRANSIENT, Slot, SlotState, judge_slots
from tuchanka.postgres.readiness import SLOTS
from tuchanka.topology.instance import SYNC_SINCE, Instance
from tuchanka.topology.types import Cluster

ASK_S, SYNC_S = 10.0, 60.0
MAY_BE_LOST: ContextVar[frozenset[tuple[str, str]] | None] = ContextVar("may_be_lost", default=None)
"""Instance and name of each failover slot whose loss the user has accepted. ``None``, as in a trial, accepts all."""


class SlotLossNotConfirmed(NotConfirmed):
    """Planned work has stopped before it would lose failover slots; ``action`` completes "this would …"."""

    def __init__(self, instance: str, reasons: dict[str, str]) -> None:
        self.slots = frozenset((instance, name) for name in reasons)
        described = " and ".join(f"the failover slot {name} of {instance} ({why})" for name, why in reasons.items())
        self.action = f"lose {described}"
        super().__init__(f"this would {self.action}")


def is_loss_accepted(instance: str, slot: str) -> bool:
    """Say whether the user has confirmed the loss of this slot."""
    return (instance, slot) in (MAY_BE_LOST.get() or ())


def refuse_slot_loss(instance: str, reasons: dict[str, str]) -> None:
    """Raise ``SlotLossNotConfirmed`` unless all these failover slots may be lost; each name maps to the reason."""
    unconfirmed = {name: why for name, why in reasons.items() if not is_loss_accepted(instance, name)}
    if unconfirmed and MAY_BE_LOST.get() is not None:
        raise SlotLossNotConfirmed(instance, unconfirmed)


async def refuse_leaving_slots(primary: Runner, instance: Instance, databases: Collection[str] | None = None) -> None:
    """Raise ``SlotLossNotConfirmed`` for the failover slots of databases that go to another server, or of all."""
    query = "select slot_name from pg_replication_slots slot where (to_jsonb(slot) ->> 'failover')::bool"
    query += "" if databases is None else f" and database in ({', '.join(map(literal, databases))})"
    names = (await psql(primary, instance.port, f"{query} order by 1;\n")).stdout.split()
    why = "it stays on the old server, and gets no more changes"
    refuse_slot_loss(instance.name, {name: why for name in names if not TRANSIENT.fullmatch(name)})


async def find_endangered_slots(
    deployment: Deployment, instance: Instance, primary: str, targets: Sequence[str]
) -> list[SlotState]:
    """Return the slots that a target lacks; none if ``primary`` is a standby. A silent server is left out."""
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
    """Wait up to ``SYNC_S`` for the slots that are being synchronized; note and return those that would be lost.

    Raises:
        SlotLossNotConfirmed: a failover slot is among them.
    """
    endangered: list[SlotState] = []

    async def is_settled() -> bool:
        endangered[:] = await find_endangered_slots(deployment, instance, primary, targets)
        note("; ".join(f"the slot {slot.name} {slot.says}" for slot in endangered))
        return not any(slot.syncing and not is_loss_accepted(instance.name, slot.name) for slot in endangered)

    with suppress(DeadlineExceeded):  # the result names the slots
        await wait_until(is_settled, deadline_s=SYNC_S, interval_s=1, what="the synchronization of the slots")
    reasons = {slot.name: slot.says.removeprefix(LOST) for slot in endangered if slot.failover}
    refuse_slot_loss(instance.name, reasons)
    return endangered


async def wait_for_node_slots(deployment: Deployment, cluster: Cluster, node: str, note: Note) -> None:
    """Wait for the failover slots of the primaries on a node that is about to give them up."""
    for instance in cluster.instances:
        if instance.failover_slots and node in instance.nodes:
            await wait_for_slots(deployment, instance, node, [name for name in instance.nodes if name != node], note)


async def check_slots_before_absence(
    deployment: Deployment, cluster: Cluster, nodes: Collection[str], progress: Progress
) -> None:
    """Before any change, wait for the failover slots of the primaries on nodes that will leave, one at a time.

    Raises:
        SlotLossNotConfirmed: such a slot would be lost.
    """
    for instance, node, targets in _list_departures(cluster.instances, nodes):
        if any(slot.failover for slot in await find_endangered_slots(deployment, instance, node, targets)):
            with progress.step("slots", instance.name) as note:
                await wait_for_slots(deployment, instance, node, targets, note)


async def describe_slot_losses(
    deployment: Deployment, instances: Iterable[Instance], nodes: Collection[str]
) -> list[str]:
    """Return a warning for each failover slot that would be lost if the primaries left these nodes now."""
    return [
        f"the primary of {instance.name} moves, and its failover slot {slot.name} {slot.says}"
        for instance, node, targets in _list_departures(instances, nodes)
        for slot in await find_endangered_slots(deployment, instance, node, targets)
        if slot.failover
    ]


def _list_departures(instances: Iterable[Instance], nodes: Collection[str]) -> list[tuple[Instance, str, list[str]]]:
    """Return each copy on these nodes that can have failover slots, with the instance's other nodes."""
    return [
        (instance, node, [name for name in instance.nodes if name != node])
        for instance in instances
        for node in instance.nodes
        if node in nodes and instance.postgresql >= SYNC_SINCE
    ]
