"""Reads the memory and the disks of servers, and records the settings that an instance got at its creation."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from importlib import resources
from pathlib import Path

from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.state_store.record import Record
from tuchanka.postgres import diagnosis
from tuchanka.postgres.sizing import Disk, Hardware, Sizing, size_instance
from tuchanka.topology.types import Topology

RECORD = Record("disks.json", dict[str, Mapping[str, str]])
READ_S = 20.0


def with_recorded_sizes(folder: Path, topology: Topology) -> Topology:
    """Return the topology with the recorded settings that its instances got at their creation."""
    return replace(topology, derived_settings=RECORD.read(folder) or {})


def record_sizes(folder: Path, topology: Topology) -> None:
    """Record the PostgreSQL settings that the instances got at their creation, if there are any."""
    if topology.derived_settings:
        RECORD.write(folder, dict(topology.derived_settings))


def parse_hardware(text: str, instances: Collection[str]) -> Hardware:
    """Parse the output of hardware.sh for the data directory and the WAL directory of each instance. Pure."""
    memory, limit, *lines = text.splitlines()
    total, available = map(int, memory.split())
    total = min(total, int(limit)) if limit.isdecimal() else total
    disks = []
    for rotates, size, kind, source, target in (line.split(maxsplit=4) for line in lines):
        # The datasets of a ZFS pool and the subvolumes of a device share their space; overlays share only a name.
        identifier = source.partition("/")[0] if kind == "zfs" else source if "/" in source else target
        disks.append(Disk(identifier, int(size), is_solid_state=rotates == "0"))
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
    sizings = []
    for instance in (instance for instance in instances if nodes.keys() >= {*instance.nodes}):
        is_new = instance.name not in existing
        sizing = size_instance(topology, instance, [nodes[node] for node in instance.nodes], is_new=is_new)
        of_diagnosis = diagnosis.choose_settings(instance) if is_new else {}
        sizings.append(replace(sizing, settings={**sizing.settings, **of_diagnosis}))
    return _apply_sizings(topology, sizings)


def size_lab_instances(topology: Topology, existing: Collection[str]) -> tuple[Topology, tuple[Sizing, ...]]:
    """Return what ``size_instances`` does for a lab, whose sizes follow from its topology. Pure."""
    instances = (instance for cluster in topology.clusters for instance in cluster.instances)
    sizings = [
        Sizing(instance.name, "a diagnosis", diagnosis.choose_settings(instance), is_applied=True, current={})
        for instance in instances
        if instance.name not in existing
    ]
    return _apply_sizings(topology, sizings)


def _apply_sizings(topology: Topology, sizings: Sequence[Sizing]) -> tuple[Topology, tuple[Sizing, ...]]:
    """Return the topology with the settings of its new instances, and the sizings that have any setting."""
    derived = {sizing.instance: sizing.settings for sizing in sizings if sizing.is_applied}
    topology = replace(topology, derived_settings={**topology.derived_settings, **derived})
    return topology, tuple(sizing for sizing in sizings if sizing.settings)
