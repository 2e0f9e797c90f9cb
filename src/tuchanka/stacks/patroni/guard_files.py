"""The files of patroni-guard on a node: the program, its settings and its unit. Pure."""

import json
from dataclasses import asdict
from importlib import resources

from tuchanka.base.files import File
from tuchanka.node.guard.settings import GuardSettings
from tuchanka.services.base import PATRONI_CA, PATRONI_CERTIFICATE, PATRONI_KEY
from tuchanka.services.zabbix.bundle import program
from tuchanka.stacks.patroni.names import CLIENT_PORT, NAMESPACE, InstanceNames, members
from tuchanka.topology.types import Cluster, Instance, Topology

PACKAGE = "tuchanka.node.guard"
PROGRAM, UNITS, UNIT = "/usr/lib/tuchanka/patroni-guard", "/etc/systemd/system", "patroni-guard@.service"
DROP_IN = f"{UNITS}/patroni@.service.d/guard.conf"
FIT_KEYS = "/tuchanka/fit/"
RESTART_GUARDS = resources.files(PACKAGE).joinpath("restart.sh").read_text(encoding="utf-8")


def render_guard_files(topology: Topology, cluster: Cluster, instance: Instance, node: str) -> dict[str, File]:
    """Return path → file of the guard of one instance."""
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
        **{f"{PROGRAM}/{path}": File(text) for path, text in program(f"{PACKAGE}.main").items()},
        names.guard_config: File(json.dumps(asdict(settings), indent=2) + "\n"),
        f"{UNITS}/{UNIT}": File(resources.files(PACKAGE).joinpath(UNIT).read_text(encoding="utf-8")),
        DROP_IN: File("[Unit]\nWants=patroni-guard@%i.service\n"),
    }


def is_guard_file(path: str) -> bool:
    """Say whether ``render_guard_files`` renders the path."""
    return path.startswith((f"{PROGRAM}/", f"{UNITS}/{UNIT}", DROP_IN)) or path.endswith(".guard")
