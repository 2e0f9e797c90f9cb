"""The unit that looks after a node's replication slots, on either stack. Pure."""

import json
from collections.abc import Callable
from dataclasses import asdict

from tuchanka.base.files import File
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.node.slots.rules import name_replica
from tuchanka.node.slots.timeouts import TimeoutSettings
from tuchanka.postgres.logical_slots import TIMEOUT_OVERRIDES, derive_sync_settings
from tuchanka.services.node_package import render_program
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

RESERVE_PERCENT = 10
PROGRAM = "/usr/lib/tuchanka/slot-guard"
SETTINGS = "/etc/tuchanka/slot-guard/"
UNITS, NAME, DROP_IN = "/etc/systemd/system", "slot-guard.service", "slot-guard.conf"
UNIT = """\
[Unit]
Description=Drops the replication slot of a standby before its WAL fills the disk

[Service]
User=postgres
SyslogLevel=warning
ExecStart={program} {reserve} {sockets} {instances}
Restart=always
RestartSec=5s
"""
STOP = f"! systemctl is-active --quiet {NAME} || systemctl stop {NAME}"
ACTIVATION = f"""\
test -e {UNITS}/{NAME} || {STOP}
systemctl daemon-reload
test ! -e {UNITS}/{NAME} || systemctl restart {NAME}"""


def guard_files(
    cluster: Cluster,
    node: str,
    stack_unit: str,
    slot_of: Callable[[str], str],
    sender_timeout_ms: int | None,
    *,
    stack_has_slots: bool = False,
) -> dict[str, File]:
    """Return path → file of a node's slot-guard, which drops a standby's slot before its WAL fills the disk.

    ``stack_unit`` starts the guard, ``slot_of`` names a node's slot, and ``stack_has_slots`` is true under Patroni.
    Without ``sender_timeout_ms``, the guard leaves the timeouts alone.
    """
    instances, files = [], {}
    for instance in (instance for instance in cluster.instances if node in instance.nodes):
        slots, suffix = [slot_of(other) for other in instance.nodes if other != node], ""
        slots += (name_replica(replica.name) for replica in cluster.replicas if not replica.delay_s)
        if sync := derive_sync_settings(instance, node, stack_has_slots=stack_has_slots):
            path = f"{SETTINGS}{instance.name}.json"
            files[path], suffix = File(json.dumps(asdict(sync), indent=2) + "\n"), f":{path}"
            slots += sync.standbys.values()
        instances.append(f"{instance.port}:{','.join(dict.fromkeys(slots))}{suffix}")
        if instance.synchronous and "synchronous_commit" not in instance.accept:
            instances.append(str(instance.port))
        if sender_timeout_ms is None:
            continue
        if timeouts := derive_timeout_settings(
            cluster, instance, node, sender_timeout_ms, is_patroni=stack_has_slots
        ):
            path = f"{SETTINGS}{instance.name}.timeouts.json"
            files[path] = File(json.dumps(asdict(timeouts), indent=2) + "\n")
            instances.append(path)
    if not instances:
        return {}
    unit = UNIT.format(program=PROGRAM, reserve=RESERVE_PERCENT, sockets=PG_SOCKETS, instances=" ".join(instances))
    return {
        **files,
        **render_program("slot-guard", PROGRAM),
        f"{UNITS}/{NAME}": File(unit),
        f"{UNITS}/{stack_unit}.d/{DROP_IN}": File(f"[Unit]\nWants={NAME}\n"),
    }


def derive_timeout_settings(
    cluster: Cluster, instance: Instance, node: str, sender_timeout_ms: int, *, is_patroni: bool
) -> TimeoutSettings | None:
    """Return the settings with which the daemon slot-guard spares logical consumers a short ``wal_sender_timeout``.

    An asynchronous instance under Patroni needs none, and gets ``None``.
    """
    peers = [str(cluster.node(name).address) for name in instance.nodes if name != node]
    if is_patroni:
        return TimeoutSettings(instance.port, sender_timeout_ms, peers) if instance.synchronous else None
    return TimeoutSettings(instance.port, sender_timeout_ms, peers, f"{TIMEOUT_OVERRIDES}{instance.port}.conf")


def is_guard_file(path: str) -> bool:
    """Say whether the path is a file of slot-guard, the daemon that keeps replication slots from filling the disk."""
    return path == PROGRAM or path.startswith(SETTINGS) or path.endswith((f"/{NAME}", f".d/{DROP_IN}"))
