"""Logical replication slots: the settings for their failover, and whether each would survive a failover. Pure."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.system_paths import PATHS
from tuchanka.node.slots.rules import STREAM_SLOT, SyncSettings, name_stream_slot
from tuchanka.topology.instance import SYNC_SINCE, Instance

LOST = "would not survive a failover: "
SLOT_OVERRIDES = f"{PG_SOCKETS}/slot-guard-"
TIMEOUT_OVERRIDES = f"{PG_SOCKETS}/timeouts-"
WITHOUT_SYNC = {"primary_slot_name": "", "sync_replication_slots": "off", "synchronized_standby_slots": ""}
"""The settings of a server that reads an instance's files, but runs on another port, where no slot-guard works."""
TRANSIENT = re.compile(r"tuchanka_[0-9a-f]{16}_[0-9a-f]{16}|pg_\d+_sync_.*")
"""The slots of a move and of a subscription's first copy, which both start again after a failover."""
Slot = Mapping[str, Any]
"""An entry of ``readiness.SLOTS``."""


def list_guard_state(instance: Instance) -> tuple[str, str]:
    """Return the files that slot-guard writes for an instance: its settings, and its password file."""
    return f"{SLOT_OVERRIDES}{instance.port}.conf", f"{PATHS.home}/.tuchanka-slots-{instance.name}"


def derive_sync_settings(instance: Instance, node: str, *, stack_has_slots: bool) -> SyncSettings | None:
    """Return the settings with which slot-guard keeps failover slots synchronized on a node; ``None`` if that is off.

    ``stack_has_slots`` is true for Patroni, which has its own slots for the standbys, and chooses the synchronous
    ones.
    """
    if not instance.failover_slots:
        return None
    overrides, passfile = list_guard_state(instance)
    prefix = "" if stack_has_slots else STREAM_SLOT
    standbys = {other: name_stream_slot(other, prefix) for other in instance.nodes if other != node}
    if stack_has_slots:
        return SyncSettings(instance.port, standbys, None if instance.synchronous else 1, overrides)
    required = instance.synchronous.count if instance.synchronous else 1
    return SyncSettings(
        instance.port, standbys, required, overrides, name_stream_slot(node), passfile, instance.paths.pgpass
    )


@dataclass(frozen=True, slots=True)
class SlotState:
    """A logical slot of the primary; ``says`` completes "the slot NAME …".

    ``syncing``: it should survive soon. ``failover``: the slot has that option, so it is meant to survive.
    """

    name: str
    survives: bool
    says: str
    syncing: bool = False
    failover: bool = False


def judge_slots(
    instance: Instance, primary: Sequence[Slot], standbys: Mapping[str, Sequence[Slot]]
) -> tuple[SlotState, ...]:
    """Return whether each logical slot of the primary would survive a failover to any of these standbys."""
    absent = ", ".join(slot["name"] for slot in primary if slot.get("awaited") and not slot["active"])
    states = []
    for slot in primary:
        if slot["type"] != "logical" or TRANSIENT.fullmatch(slot["name"]):
            continue
        lacking = [node for node, copies in standbys.items() if not any(_is_copy(copy, slot) for copy in copies)]
        survives = bool(standbys) and not lacking and _is_valid(slot)
        obstacle = _find_lasting_obstacle(instance, slot)
        says = "would survive a failover"
        if not survives:
            says = LOST + (obstacle or _describe_delay(slot, lacking))
        if absent and slot.get("failover"):
            says += f"; its consumer waits for the standby of the slot {absent}"
        is_syncing = bool(lacking) and not obstacle
        states.append(SlotState(slot["name"], survives, says, is_syncing, bool(slot.get("failover"))))
    return tuple(sorted(states, key=lambda state: state.name))


def _is_valid(slot: Slot) -> bool:
    """Say whether a replication slot is not invalidated; ``why`` is its ``invalidation_reason``."""
    return slot["status"] != "lost" and not slot.get("why")


def _is_copy(copy: Slot, slot: Slot) -> bool:
    """Say whether a standby's slot ``copy`` is a valid, synchronized copy of the primary's ``slot``."""
    return bool(copy["name"] == slot["name"] and copy.get("synced") and _is_valid(copy))


def _find_lasting_obstacle(instance: Instance, slot: Slot) -> str:
    """Return why a logical slot will not reach the standbys by waiting; empty if its synchronization is set up."""
    if not _is_valid(slot):
        return "it is invalid"
    if instance.postgresql < SYNC_SINCE:
        return f"slot synchronization needs PostgreSQL {SYNC_SINCE}"
    if not slot.get("failover"):
        return "it lacks the option failover"
    if instance.found:
        return "a standby has no synchronized copy; check sync_replication_slots"
    return "" if instance.failover_slots else "set failover_slots = true in the topology"


def _describe_delay(slot: Slot, lacking: Sequence[str]) -> str:
    """Return why a logical slot would not survive a failover yet; ``lacking`` are the standbys without it."""
    if not lacking:
        return "no standby is available"
    advice = "" if slot["active"] else ", which may need its consumer to run"
    return f"it is not synchronized to {', '.join(lacking)} yet{advice}"
