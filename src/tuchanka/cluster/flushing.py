"""Makes what a command has changed on machines survive a power cut.

``Node.put`` is durable. Changes by other programs (``rm``, ``systemctl enable``, ``cibadmin``) are flushed
once, when the command ends. A script needs its own ``sync`` only where a later step depends on the order.
"""

from collections.abc import Iterable
from pathlib import Path

from tuchanka.base.directories import parent_of
from tuchanka.base.errors import CommandFailed, DeadlineExceeded, TuchankaError
from tuchanka.base.runner import Runner
from tuchanka.base.system_paths import PATHS
from tuchanka.base.waiting import apart
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.shared_state import HOME
from tuchanka.topology.types import Topology

PROGRAM = Path(__file__).with_name("flush_changes.pl").read_bytes()
FLUSH_S = 30.0
WHOLE = 16
DEPTHS = {
    "/etc": WHOLE,
    "/usr/lib/tuchanka": WHOLE,
    "/usr/local": 2,
    "/var/lib/etcd": 2,
    "/var/lib/pacemaker/cib": 1,
    HOME: WHOLE,
    PATHS.home: 3,
}
"""Where tuchanka writes on every machine, and how many levels down."""


def list_directories(topology: Topology, machine: str) -> dict[str, int]:
    """Return directory → how many levels to flush to disk, for all places where tuchanka writes on a machine.

    Tables and WAL lie deeper, and are not flushed. Pure.
    """
    instances = [instance for cluster in topology.clusters for instance in cluster.instances]
    depths: dict[str, int] = {}
    for paths in (instance.paths for instance in instances if machine in instance.nodes):
        depths |= dict.fromkeys((paths.config, paths.data, parent_of(paths.data)), 1)
    return depths | DEPTHS


async def flush_changes(deployment: Deployment, machines: Iterable[Runner]) -> list[TuchankaError]:
    """Sync the recently changed files on the machines to disk; return the failures, but not of unreachable ones."""
    topology = deployment.topology

    async def flush(machine: Runner) -> None:
        places = [f"{depth}:{path}" for path, depth in list_directories(topology, machine.name).items()]
        await machine.run(["perl", "-", *places], stdin=PROGRAM, timeout=FLUSH_S)
        if topology.is_node(machine.name):
            reconfigurer = stack_of(topology.cluster_of(machine.name)).reconfigurer
            if reconfigurer:
                await reconfigurer.flush_configuration(machine)

    _, failures = await apart(*map(flush, machines))
    return [failure for failure in failures if isinstance(failure, CommandFailed | DeadlineExceeded)]
