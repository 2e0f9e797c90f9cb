"""Reads the memory and the disks of servers, and records the settings that an instance got from them."""

from collections.abc import Collection, Mapping
from dataclasses import replace
from importlib import resources
from pathlib import Path

from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.state_store.record import Record
from tuchanka.postgres.sizing import Disk, Hardware, Sizing, size_instance
from tuchanka.topology.types import Topology

RECORD = Record("disks.json", dict[str, Mapping[str, str]])
READ_S = 20.0


def with_recorded_sizes(folder: Path, topology: Topology) -> Topology:
    """Return the topology with the recorded settings that were derived from the servers' memory and disks."""
    if topology.environment.owns_machines:
        return topology
    return replace(topology, derived_settings=RECORD.read(folder) or {})


def record_sizes(folder: Path, topology: Topology) -> None:
    """Record the PostgreSQL settings that were derived from the servers' memory and disks, if there are any."""
    if topology.derived_settings:
        RECORD.write(folder, dict(topology.derived_settings))


def parse_hardware(text: str, instances: Collection[str]) -> Hardware:
    """Parse the output of hardware.sh for the data directory and the WAL directory of each instance. Pure."""
    memory, limit, *lines = text.splitlines()
    total, available = map(int, memory.split())
    total = min(total, int(limit)) if limit.isdecimal() else total
    disks = []
    for size, kind, source, target in (line.split(maxsplit=3) for line in lines):
        # The datasets of a ZFS pool and the subvolumes of a device share their space; overlays share only a name.
        identifier = source.partition("/")[0] if kind == "zfs" else source if "/" in source else target
        disks.append(Disk(identifier, int(size)))
    return Hardware(total, available, dict(zip(instances, zip(disks[::2], disks[1::2], strict=True), strict=True)))


async def size_instances(servers: Deployment, existing: Collection[str]) -> tuple[Topology, tuple[Sizing, ...]]:
    """Return the topology with hardware-derived settings for instances not yet ``existing``, and the sizings.

    An instance with a silent node is left out; the plan names the node.
    """
    topology = servers.topology
    instances = [instance for cluster in topology.clusters for instance in cluster.instances]
    script = resources.files(__package__).joinpath("hardware.sh").read_text(encoding="utf-8")

    async def read_hardware(node: str) -> tuple[str, Hardware]:
        here = {instance.name: instance.paths for instance in instances if node in instance.nodes}
        directories = [path for paths in here.values() for path in (paths.data, paths.wal or f"{paths.data}/pg_wal")]
        done = await servers.machine(node).run(["sh", "-c", script, "df", *directories], timeout=READ_S)
        return node, parse_hardware(done.stdout, here)

    answers, _ = await apart(*map(read_hardware, {node for instance in instances for node in instance.nodes}))
    nodes = dict(answers)
    sizings = [
        size_instance(
            topology, instance, [nodes[node] for node in instance.nodes], is_new=instance.name not in existing
        )
        for instance in instances
        if nodes.keys() >= {*instance.nodes}
    ]
    derived = {sizing.instance: sizing.settings for sizing in sizings if sizing.is_applied}
    topology = replace(topology, derived_settings={**topology.derived_settings, **derived})
    return topology, tuple(sizing for sizing in sizings if sizing.settings)
