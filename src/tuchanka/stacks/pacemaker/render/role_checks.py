"""The files of the HTTP role checks on a node: the program, its settings and its unit. Pure."""

import json

from tuchanka.base.files import File
from tuchanka.services.base import LAB_CA, TLS_CERTIFICATE, TLS_KEY
from tuchanka.services.node_package import read_node_file, render_program, render_restart
from tuchanka.stacks.pacemaker.render.helpers import UNITS
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.network import ROLE_CHECK_OFFSET
from tuchanka.topology.types import Cluster

PROGRAM, SETTINGS = "/usr/lib/tuchanka/role-check", "/etc/tuchanka/role-check"
UNIT = "role-check@.service"
DROP_IN = f"{UNITS}/pacemaker.service.d/role-checks.conf"
ROLE_CHECK_PATHS = (f"{PROGRAM}/", f"{SETTINGS}/", f"{UNITS}/{UNIT}", DROP_IN)
"""How the paths of all these files begin."""
RESTART_ROLE_CHECKS = render_restart("role-check", SETTINGS, "pacemaker")


def list_checked(cluster: Cluster, node: str) -> list[Instance]:
    """Return the instances for which the node tells its role (primary or standby) over HTTP; never adopted ones."""
    here = (instance for instance in cluster.instances if node in instance.nodes and not instance.found)
    return [instance for instance in here if instance.role_check or instance.proxy or not instance.has_vip]


def render_role_check_files(cluster: Cluster, node: str) -> dict[str, File]:
    """Return path → file of the HTTP service that tells load balancers a node's role; empty if none is needed."""
    checked = list_checked(cluster, node)
    if not checked:
        return {}
    wants = "".join(f"Wants={UNIT.replace('@', f'@{instance.name}')}\n" for instance in checked)
    return {
        **render_program("role-check"),
        **{
            f"{SETTINGS}/{instance.name}.json": File(_render_settings(cluster, instance, node))
            for instance in checked
        },
        f"{UNITS}/{UNIT}": File(read_node_file(f"role_check/{UNIT}")),
        DROP_IN: File(f"[Unit]\n{wants}"),
    }


def _render_settings(cluster: Cluster, instance: Instance, node: str) -> str:
    settings = {
        "instance": instance.name,
        "node": node,
        "address": "" if has_two_networks(cluster) else str(cluster.node(node).address),
        "port": instance.port + ROLE_CHECK_OFFSET,
        "peers": [str(cluster.node(name).address) for name in instance.nodes if name != node],
        "sockets": instance.paths.sockets,
        "server_port": instance.port,
        "certificate": TLS_CERTIFICATE,
        "key": TLS_KEY,
        "authority": LAB_CA,
    }
    return json.dumps(settings, indent=2) + "\n"
