"""Restarts Patroni while its servers keep running: it reads passwords and its settings for etcd only at its start.

In a pause Patroni leaves its server running. Each node ends its own pause even if the caller is killed; if that node
is lost meanwhile, a timer on the other nodes does. A pause without such a timer is the administrator's, and stays.
"""

from collections.abc import Sequence
from importlib import resources

from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.services.templating import fill
from tuchanka.stacks.patroni.names import AS_ETCD_CLIENT, NAMESPACE, InstanceNames, endpoints
from tuchanka.stacks.patroni.render import PACKAGE, UNITS
from tuchanka.stacks.patroni.settings import settings_of
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

WAIT_S = 40
"""For each of the three waits of restart_patroni.sh, besides Patroni's ``loop_wait``."""


async def restart_patroni(
    deployment: Deployment, cluster: Cluster, instance: Instance, nodes: Sequence[Node], *, paused: bool
) -> None:
    """Restart the instance's Patroni on these nodes in turn, in a pause, so that PostgreSQL keeps running.

    A systemd timer on each node ends the pause if this process dies. If the instance is ``paused`` already, and not
    by such a run, it stays paused.
    """
    names, wait_s = InstanceNames(instance), WAIT_S + settings_of(cluster).loop_wait
    timer = f"resume-{names.scope}"
    files = " ".join(f"{UNITS}/{name}" for name in (f"{timer}.timer", f"{timer}.service"))
    disarm = f"systemctl disable --quiet --no-reload --now {timer}.timer; rm -f {files}"
    arm = fill(PACKAGE, "resume.j2", names=names, units=UNITS, timer=timer, seconds=2 * wait_s + 20, disarm=disarm)
    script = AS_ETCD_CLIENT + resources.files(PACKAGE).joinpath("restart_patroni.sh").read_text(encoding="utf-8")
    # The restart that a killed run has left must not end the pause of this one.
    await together(*(run_to_its_end(node, "wait", "", [], 4 * wait_s) for node in nodes))
    timers = await together(*(node.run(["systemctl", "is-active", f"{timer}.timer"], check=False) for node in nodes))
    pauses = not paused or any(done.status == 0 for done in timers)
    for node in nodes:
        if pauses:
            await together(*(other.run(["sh", "-e"], stdin=arm.encode()) for other in nodes))
        key = f"{NAMESPACE}{names.scope}/members/{node.name}"
        arguments = [names.patroni, names.config, endpoints(deployment.topology, cluster), key]
        arguments += ["pause" if pauses else "paused", str(wait_s)]
        await run_to_its_end(node, f"restart of {names.patroni}", script, arguments, 4 * wait_s)
    if pauses:
        await together(*(node.run(["sh", "-c", disarm]) for node in nodes))
