"""Gives a reinstalled machine its place in the cluster again, also while a change is unfinished."""

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.waiting import together
from tuchanka.cluster.blank import SHOW_BLANK
from tuchanka.cluster.contract.blueprint import with_topology
from tuchanka.cluster.contract.stack import machine_files, stack_of
from tuchanka.cluster.deployment.model import Deployment, Lab, needed_by
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.machines.base import make_ready
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting import machines
from tuchanka.manage.apply.acting.files import activate_files, write_files
from tuchanka.manage.apply.planning.archive_place import open_shared_directory
from tuchanka.manage.apply.planning.rebuild import Rebuild
from tuchanka.manage.install.firewall import has_firewall, list_openings, open_ports
from tuchanka.topology.types import Cluster


async def has_lost_voter(deployment: Deployment, cluster: Cluster) -> bool:
    """Say whether a node or the witness has been wiped, or is half reinstalled; an unreachable one doesn't count."""

    async def is_lost(name: str) -> bool:
        if changes.read_note(deployment.path, "machine", name) == changes.BEGUN:
            return True
        try:
            return (await deployment.machine(name).run(["sh", "-c", SHOW_BLANK])).stdout.strip() == "blank"
        except MachineError, DeadlineExceeded:
            return False

    services = {machine.name for machine in deployment.topology.services}
    voters = (name for name in needed_by(deployment.topology, [cluster]) if name not in services)
    return any(await together(*map(is_lost, voters)))


async def install_node(deployment: Lab | Servers, name: str, rebuild: Rebuild, progress: Progress) -> None:
    """Reinstall a node that was wiped during an unfinished change, with the configuration chosen in ``rebuild``.

    The chosen files are there from the start, so even an early reboot finds them.
    """
    deployment, joint_files = with_topology(deployment, rebuild.topology), machine_files(rebuild.joint_topology, name)
    topology, machine = deployment.topology, deployment.machine(name)
    changes.record_note(deployment.path, "machine", name, changes.BEGUN)
    await make_ready(machine)
    if not topology.environment.owns_machines and await has_firewall(topology, machine):
        await open_ports(topology, machine, "add", list_openings(topology, name))
    instead = {path: joint_files[path] for path in rebuild.joint_paths}
    await machines.install_in_place(deployment, name, progress, instead)
    await open_shared_directory(deployment, [name])


async def align_nodes(deployment: Deployment, rebuild: Rebuild) -> None:
    """Write files such as corosync.conf on all nodes as ``rebuild`` has chosen them, and reload them together.

    The reload is unconditional, since an interrupted run may have missed it.
    """
    topology, paths = rebuild.joint_topology, rebuild.joint_paths
    await together(*(write_files(node, topology, paths) for node in deployment.nodes(rebuild.cluster)))
    for node in (await stack_of(rebuild.cluster).observe(deployment, rebuild.cluster)).nodes:
        if node.stack_running or node.silent:
            await activate_files(deployment.machine(node.name), topology, paths, together=True)
