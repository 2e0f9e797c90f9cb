"""Predicts which servers of a replica restart in a change. The replica's keeper drains and restarts them."""

from collections.abc import Collection, Iterable

from tuchanka.base.files import File
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.replicas.keepers import read_mark
from tuchanka.machines.base import Node
from tuchanka.manage.apply.outside_replicas import derive_limits
from tuchanka.manage.apply.planning.model import Difference, ReplicaRestart
from tuchanka.manage.apply.planning.server import AT_LEAST
from tuchanka.manage.apply.planning.wanted import parse_settings, settings_file
from tuchanka.node.postgres.controldata import least_settings
from tuchanka.node.postgres.psql import psql
from tuchanka.node.replica import files, server
from tuchanka.postgres.replica_files import make_replica_settings
from tuchanka.services.replicas import describe_copy
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

READ_AT_START = "select lower(name) from pg_settings where context = 'postmaster';\n"


async def predict_restarts(
    machine: Node, topology: Topology, paths: Collection[str], taken: Collection[Difference]
) -> list[ReplicaRestart]:
    """Return the restarts that the running standbys on a replica's machine need to match the topology.

    ``paths`` are the replica's files that differ, and ``taken`` the differences that ``apply`` corrects on the nodes.
    """
    text = await read_mark(machine, files.SETTINGS)
    if not text or await read_mark(machine, files.DETACHING):
        return []
    old, new = files.parse_replica_settings(text), make_replica_settings(topology, machine.name)
    restarts, existing = [], {(copy.name, copy.postgresql) for copy in old.instances}
    for instance in topology.find_replica(machine.name)[0].instances:
        copy = describe_copy(topology, instance, machine.name)
        seen = await server.observe_server(machine, copy)
        if not seen.in_recovery or (copy.name, copy.postgresql) not in existing:
            continue
        # A delayed replica learns of the primary's limits only after its delay.
        coming = {} if new.delay_s else _find_new_limits(topology, instance, taken)
        of_primary = least_settings(await server.read_control_file(machine, copy)) | coming
        settings = server.list_outdated_limits(seen, of_primary, new.limits)
        settings += ["recovery_min_apply_delay"] * (old.delay_s != new.delay_s)
        if settings_file(instance) in paths:
            settings += await _list_changed_start_settings(machine, topology, instance)
        if settings or seen.needs_restart:
            limits = {name: max(value, new.limits.get(name, 0)) for name, value in coming.items()}
            restarts.append(ReplicaRestart(machine.name, instance.name, tuple(sorted(settings)), limits))
    return restarts


def _find_new_limits(topology: Topology, instance: Instance, taken: Iterable[Difference]) -> dict[str, int]:
    """Return the topology's values of those limits that the ``taken`` differences change on the nodes. Pure."""
    changing = AT_LEAST & {setting.subject for setting in taken if setting.instance == instance.name}
    limits = derive_limits(topology, instance, instance.home) if changing else {}
    return {name: limits[name] for name in changing}


async def _list_changed_start_settings(machine: Node, topology: Topology, instance: Instance) -> list[str]:
    """Return the parameters, other than limits, that change in a replica's postgresql.conf and need a restart."""
    path = settings_file(instance)
    old = parse_settings({path: File((await machine.get(path)).decode(errors="replace"))}, instance)
    new = parse_settings(machine_files(topology, machine.name), instance)
    names = (await psql(machine, instance.port, READ_AT_START, programs=instance.paths.programs)).stdout.split()
    return [name for name in names if old.get(name) != new.get(name) and name not in AT_LEAST]


def describe_restart(restart: ReplicaRestart) -> str:
    """Say in a step of the plan why a replica's server restarts, and what its clients notice. Pure."""
    reason = ", ".join(restart.settings) or "its new settings"
    clients = f"logins fail meanwhile, and transactions get {server.DRAIN_S} s to finish"
    return f"drain and restart {restart.instance} for {reason} ({clients})"
