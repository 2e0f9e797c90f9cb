"""Derives the settings that depend on a server's memory and disks. Pure.

Source of the fractions for memory: PostgreSQL, "Resource Consumption" and "Query Planning".
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from tuchanka.base.sizes import size
from tuchanka.postgres.known import amount
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

MB, GB = 1 << 20, 1 << 30
SLOT_BOUND = "max_slot_wal_keep_size"
UNSIZED = {"shared_buffers": "64MB", "effective_cache_size": "4GB", "maintenance_work_mem": "64MB"}
UNSIZED |= {"max_wal_size": "1GB"}
"""What a lab's instances have by default, and those that were deployed before these settings were derived."""
MOST_WAL = 4 * GB
"""``max_wal_size`` bounds the WAL that a crash replays, and what pg_rewind copies."""
SOLID_STATE_PAGE_COST = "1.1"
WORTH_SUGGESTING = 2
"""The factor by which a value has to differ."""


@dataclass(frozen=True, slots=True)
class Disk:
    """A file system: an identifier that is unique on its node, its size in bytes, and whether it is on SSDs."""

    identifier: str
    size: int
    is_solid_state: bool = False


@dataclass(frozen=True, slots=True)
class Hardware:
    """A node's total and available memory in bytes, and for each of its instances the data disk and the WAL disk."""

    memory: int
    available: int
    disks: Mapping[str, tuple[Disk, Disk]]


@dataclass(frozen=True, slots=True)
class Sizing:
    """The derived ``settings`` of an instance, and what they follow from.

    A new instance gets them. For an existing instance they are suggestions, and ``current`` has the values in use.
    """

    instance: str
    basis: str
    settings: Mapping[str, str]
    is_applied: bool
    current: Mapping[str, str]


def size_instance(topology: Topology, instance: Instance, nodes: Sequence[Hardware], *, is_new: bool) -> Sizing:
    """Derive the settings that the topology leaves open. The smallest node decides: each may become the primary."""
    memory = min(_share_of_memory(node, is_new=is_new) for node in nodes)
    shares = [_share_of_wal_disk(node, instance.name) for node in nodes]
    disk, has_data = min(shares)
    derived = {
        "shared_buffers": max(memory // 4, 16 * MB),
        "effective_cache_size": memory * 3 // 4,
        # Each of the three autovacuum workers may use as much.
        "maintenance_work_mem": min(max(memory // 16, 16 * MB), 2 * GB),
        "max_wal_size": min(max(min(room // (10 if shared else 4) for room, shared in shares), 128 * MB), MOST_WAL),
        SLOT_BOUND: max(min(room // (4 if shared else 2) for room, shared in shares), 256 * MB),
    }
    if not (topology.measures_disks or topology.limits.derive_settings):
        del derived[SLOT_BOUND]
    settings = {name: _as_setting(value) for name, value in derived.items() if name not in instance.settings}
    basis = f"{size(_round_down(memory))} of memory and {size(_round_down(disk))} of disk for "
    basis += "data and WAL" if has_data else "WAL"
    if is_new:
        if not is_english(topology.locale) and "lc_messages" not in instance.settings:
            settings["lc_messages"] = "C"
        if instance.postgresql >= 15 and not instance.inherited:
            settings |= _choose_wal_settings(instance.settings)
        is_solid_state = all(node.disks[instance.name][0].is_solid_state for node in nodes)
        if is_solid_state and not (instance.inherited or "random_page_cost" in instance.settings):
            settings["random_page_cost"] = SOLID_STATE_PAGE_COST
        return Sizing(instance.name, basis, settings, is_applied=True, current={})
    current = UNSIZED | sized_settings(topology, instance)
    settings = {name: value for name, value in settings.items() if _differs_much(value, current[name])}
    return Sizing(
        instance.name, basis, settings, is_applied=False, current={name: current[name] for name in settings}
    )


def _choose_wal_settings(own: Mapping[str, object]) -> dict[str, str]:
    """Return defaults for WAL compression and prefetching, except those in the instance's ``own`` settings.

    After each checkpoint, the WAL has an image of each changed page, and the prefetcher would read most of those
    pages for nothing. It helps only if the pages leave the memory before the next checkpoint.
    """
    chosen = {"wal_compression": "lz4"}
    if "max_wal_size" not in own:
        chosen["recovery_prefetch"] = "off"
    return {name: value for name, value in chosen.items() if name not in own}


def is_english(locale: str) -> bool:
    """Say whether PostgreSQL's messages are English in a locale. The cluster can explain only English messages."""
    return re.split("[._]", locale)[0] in {"C", "POSIX", "en"}


def sized_settings(topology: Topology, instance: Instance) -> dict[str, str]:
    """Return the instance's defaults for the settings that depend on memory and disk size, such as shared_buffers.

    They are derived from a lab's limits if the topology asks for that. Otherwise they are fixed or recorded values.
    The record also has the settings for a diagnosis.
    """
    recorded = topology.derived_settings.get(instance.name, {})
    if topology.limits.derive_settings:
        nodes = [_describe_lab_node(topology, node) for node in instance.nodes]
        return {**size_instance(topology, replace(instance, settings={}), nodes, is_new=True).settings, **recorded}
    half = {SLOT_BOUND: f"{topology.limits.data_disk_bytes // (2 * MB)}MB"}
    settings = {"shared_buffers": UNSIZED["shared_buffers"], **half, **recorded}
    return settings if topology.measures_disks else settings | half


def _describe_lab_node(topology: Topology, node: str) -> Hardware:
    """Return the hardware that the topology gives a lab's node, whose instances share one data disk."""
    limits, disk = topology.limits, Disk("data", topology.limits.data_disk_bytes)
    here = (instance.name for instance in topology.cluster_of(node).instances if node in instance.nodes)
    return Hardware(limits.memory_bytes, limits.memory_bytes, dict.fromkeys(here, (disk, disk)))


def _share_of_memory(node: Hardware, *, is_new: bool) -> int:
    """Return the bytes of a node's memory for one of its instances, which all get equal shares.

    If running programs hold more than half of the memory, a new instance gets a share only of the rest.
    """
    memory = node.memory
    if is_new and node.available < memory // 2:
        memory = 1 << max(node.available.bit_length() - 1, 0)  # a coarse value keeps the plan the same between runs
    return memory // len(node.disks)


def _share_of_wal_disk(node: Hardware, instance: str) -> tuple[int, bool]:
    """Return the instance's bytes of its WAL disk, and whether a data directory is on that disk."""
    _, wal = node.disks[instance]
    users = [disks for disks in node.disks.values() if wal.identifier in {disk.identifier for disk in disks}]
    return wal.size // len(users), any(data.identifier == wal.identifier for data, _ in users)


def _round_down(value: int) -> int:
    """Round bytes down to four significant bits and whole MB: the size that ZFS or Btrfs reports keeps changing."""
    dropped = max(value.bit_length() - 4, 20)
    return value >> dropped << dropped


def _as_setting(value: int) -> str:
    """Return bytes as a PostgreSQL size such as "512MB", rounded down, and at least 1MB."""
    value = max(_round_down(value), MB)
    return f"{value // GB}GB" if value % GB == 0 else f"{value // MB}MB"


def _differs_much(first: str, second: str) -> bool:
    """Say whether two PostgreSQL sizes, such as "64MB", differ by the factor that makes a change worth suggesting."""
    smaller, larger = sorted(amount(value, "MB", whole=True) for value in (first, second))
    return larger >= WORTH_SUGGESTING * smaller
