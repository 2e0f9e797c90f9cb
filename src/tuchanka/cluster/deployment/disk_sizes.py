"""The size of each instance's WAL disk on servers, which limits the WAL that replication slots may keep."""

import json
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.errors import DeploymentError
from tuchanka.files import write_atomically
from tuchanka.topology.types import Instance, Topology
from tuchanka.waiting import apart, together

RECORD = "disks.json"
SIZE_S = 20.0
# Before the directory is made, it is the nearest one above it that counts.
SIZE = 'at=$(readlink -m "$0"); until [ -e "$at/" ]; do at=${at%/*}; done; df --block-size=1 --output=size "$at/"'


def with_recorded_sizes(folder: Path, topology: Topology) -> Topology:
    """Return the topology with the sizes that the last ``apply`` has used, unless it sets ``machine.data_disk``.

    Raises:
        DeploymentError: the record is damaged.
    """
    file = folder / RECORD
    if topology.disk_sizes is None or not file.exists():
        return topology
    try:
        return replace(topology, disk_sizes=dict(json.loads(file.read_text(encoding="utf-8"))))
    except (ValueError, TypeError) as error:
        raise DeploymentError(
            "the record of the disks' sizes can't be read", where=str(file), hint="remove it"
        ) from error


def record_sizes(folder: Path, topology: Topology) -> None:
    """Keep the sizes of a topology that is being applied."""
    if topology.disk_sizes is not None:
        write_atomically(folder / RECORD, json.dumps(dict(topology.disk_sizes)))


def round_down(size: int) -> int:
    """Return the nearest power of two below: the size that ZFS or Btrfs reports changes all the time. Pure."""
    return 1 << max(size.bit_length() - 1, 28)


async def with_measured_sizes(servers: Deployment) -> Topology:
    """Return the topology with each instance's smallest disk; it keeps a known size while a node is silent."""
    topology = servers.topology
    if topology.disk_sizes is None:
        return topology
    known: Mapping[str, int] = topology.disk_sizes

    async def measure(instance: Instance) -> dict[str, int]:
        argv = ["sh", "-c", SIZE, instance.paths.wal or f"{instance.paths.data}/pg_wal"]
        answers, silent = await apart(*(servers.machine(node).run(argv, timeout=SIZE_S) for node in instance.nodes))
        if silent:  # the plan names them
            return {instance.name: known[instance.name]} if instance.name in known else {}
        return {instance.name: round_down(min(int(answer.stdout.split()[-1]) for answer in answers))}

    found = await together(*(measure(instance) for cluster in topology.clusters for instance in cluster.instances))
    return replace(topology, disk_sizes={name: size for sizes in found for name, size in sizes.items()})
