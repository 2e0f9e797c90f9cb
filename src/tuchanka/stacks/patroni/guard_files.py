"""The files of patroni-guard on a node: the program, its settings and its unit. Pure."""

import json
from dataclasses import asdict

from tuchanka.base.files import File
from tuchanka.node.guard.settings import GuardSettings
from tuchanka.services.base import PATRONI_CA, PATRONI_CERTIFICATE, PATRONI_KEY
from tuchanka.services.node_package import read_node_file, render_program, render_restart
from tuchanka.stacks.patroni.names import CLIENT_PORT, NAMESPACE, InstanceNames, members
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology

PROGRAM, UNITS, UNIT = "/usr/lib/tuchanka/patroni-guard", "/etc/systemd/system", "patroni-guard@.service"
DROP_IN = f"{UNITS}/patroni@.service.d/guard.conf"
FIT_KEYS = "/tuchanka/fit/"
RESTART_GUARDS = render_restart("patroni-guard", "/etc/patroni", "patroni@", "guard")


def render_guard_files(topology: Topology, cluster: Cluster, instance: Instance, node: str) -> dict[str, File]:
    """Return path → file of patroni-guard, the daemon that stops a primary whose node can't write or fork."""
    names = InstanceNames(instance)
    nearest_first = sorted(members(topology, cluster), key=lambda member: member.name != node)
    settings = GuardSettings(
        node=node,
        data=instance.paths.data,
        sockets=instance.paths.sockets,
        port=instance.port,
        patroni_unit=names.patroni,
        vip_unit=names.vip_manager,
        vip=str(instance.primary_vip.address) if instance.has_vip else "",
        etcd=[f"{member.address}:{CLIENT_PORT}" for member in nearest_first],
        keys=f"{NAMESPACE}{names.scope}/",
        fit_keys=f"{FIT_KEYS}{names.scope}/",
        authority=PATRONI_CA,
        certificate=PATRONI_CERTIFICATE,
        key=PATRONI_KEY,
    )
    return {
        **render_program("patroni-guard"),
        names.guard_config: File(json.dumps(asdict(settings), indent=2) + "\n"),
        f"{UNITS}/{UNIT}": File(read_node_file(f"guard/{UNIT}")),
        DROP_IN: File("[Unit]\nWants=patroni-guard@%i.service\n"),
    }


def is_guard_file(path: str) -> bool:
    """Say whether the path is the program, a unit or the settings of the daemon patroni-guard."""
    return path.startswith((f"{PROGRAM}/", f"{UNITS}/{UNIT}", DROP_IN)) or path.endswith(".guard")
