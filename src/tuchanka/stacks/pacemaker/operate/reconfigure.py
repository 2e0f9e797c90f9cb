"""Pacemaker takes over what was changed during a maintenance: see ``cluster.contract.operate``."""

import re
from typing import Literal

from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.node.crm import CIB
from tuchanka.stacks.pacemaker.operate.control import find_contact
from tuchanka.stacks.pacemaker.render.pairs import RESTART_KEEPERS
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

SETTLE_S = 90
AGENT = "/usr/lib/ocf/resource.d/heartbeat/IPaddr2"
# Has the floating addresses as arguments.
ELSEWHERE = "vips-elsewhere.service"
FLUSH_S = 20
# The argument is the CIB's file. Pacemaker writes that in the background, after it has confirmed a change.
FLUSH_CIB = r"""
epoch() { sed -n 's/^<cib.* epoch="\([0-9]*\)".*/\1/p'; }
live=$(timeout 3 cibadmin --query --no-children 2> /dev/null | epoch)
[ -n "$live" ] || exit 0
until [ "$(epoch < "$1")" -ge "$live" ]; do sleep 0.1; done
sync "${1%/*}"
"""


async def flush_configuration(node: Runner) -> None:
    """Wait until the node's running Pacemaker has written the current CIB to the disk."""
    await node.run(["sh", "-c", FLUSH_CIB, "flush-cib", CIB], timeout=FLUSH_S)


async def adopt_version(deployment: Deployment, cluster: Cluster, upgraded: Instance) -> None:
    """Point the resource at the ``upgraded`` instance's new binaries and directories, without restarting a server.

    The cluster must be in maintenance. Pacemaker restarts a resource whose parameters differ from those of its last
    start, but a refresh in maintenance makes it probe and record the new ones. Measured with Pacemaker 3.0.0 and PAF
    2.3.0 on two nodes: after the maintenance only the monitors began again; the servers kept their PIDs, and no VIP
    moved.
    """
    by = (await find_contact(deployment, cluster)).machine
    if upgraded.is_pair:
        await together(*(node.run(["sh", "-ec", RESTART_KEEPERS, "keepers"]) for node in deployment.nodes(cluster)))
    paths = upgraded.paths
    resource = f"--resource={upgraded.name}"
    for name, value in {"bindir": paths.programs, "pgdata": paths.config, "datadir": paths.data}.items():
        # pcs would have the agent validate itself first, which takes seconds and always fails on a clone's member.
        await by.run(["crm_resource", resource, f"--set-parameter={name}", f"--parameter-value={value}"])
    await by.run(["crm_resource", resource, "--refresh"])
    await by.run(["crm_resource", "--wait", f"--timeout={SETTLE_S}s"], timeout=SETTLE_S + 10)


async def adopt_vips(deployment: Deployment, was: Cluster, now: Cluster) -> None:
    """Change the VIP resources in the CIB from the names and addresses in the cluster ``was`` to those in ``now``.

    The cluster must be in maintenance, so that nothing that runs is touched.
    """
    by = (await find_contact(deployment, was)).machine
    await together(*(node.run(["systemctl", "try-restart", ELSEWHERE]) for node in deployment.nodes(was)))
    query = ["cibadmin", "--query", "--scope=configuration"]
    configuration = (await by.run(query)).stdout
    wanted = configuration
    for instance, other in zip(was.instances, now.instances, strict=True):
        wanted = rename_vips(wanted, instance, other)
    if wanted != configuration:
        await by.run(["cibadmin", "--replace", "--scope=configuration", "--xml-pipe"], stdin=wanted.encode())
    await by.run(["crm_resource", "--wait", f"--timeout={SETTLE_S}s"], timeout=SETTLE_S + 10)


def rename_vips(configuration: str, was: Instance, now: Instance) -> str:
    """Return the CIB's XML with the VIP names and addresses of ``was`` replaced by those of ``now``. Pure."""
    new = {
        f'"{text}"': f'"{other}"'
        for vip, successor in zip(was.vips, now.vips, strict=True)
        for text, other in ((f"{vip.name}-vip", f"{successor.name}-vip"), (vip.address, successor.address))
    }
    return re.sub("|".join(map(re.escape, new)), lambda found: new[found[0]], configuration)


async def set_vip(node: Node, action: Literal["start", "stop"], address: str, prefix: int) -> None:
    """Add or remove a VIP on a node by calling the agent IPaddr2 directly, without Pacemaker.

    The gratuitous ARP is sent in the foreground, because a background process would be killed.
    """
    settings = {"ip": address, "cidr_netmask": str(prefix), "arp_bg": "false", "arp_count": "1"}
    variables = [f"OCF_RESKEY_{name}={value}" for name, value in settings.items()]
    instance = f"OCF_RESOURCE_INSTANCE=tuchanka-{address}"
    await node.run(["env", "OCF_ROOT=/usr/lib/ocf", instance, *variables, AGENT, action])
