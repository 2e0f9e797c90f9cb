"""Machines that come, change their part, or go; and clusters that are made on those that had none."""

from collections.abc import Collection, Sequence

from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import machine_files, require, stack_of
from tuchanka.cluster.deployment.folder import STAGES
from tuchanka.cluster.deployment.hold import STATE
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.record import RECORD
from tuchanka.cluster.deployment.secrets import certificate_files, forget_certificates
from tuchanka.cluster.deployment.servers import Bare, Servers
from tuchanka.cluster.deployment.system import system_files
from tuchanka.directories import line_for
from tuchanka.errors import DeploymentError, TuchankaError
from tuchanka.machines.base import Node, Power, make_ready
from tuchanka.machines.systems import SYSTEM
from tuchanka.manage.apply import changes, copies
from tuchanka.manage.apply.archive_place import open_shared_directory
from tuchanka.manage.apply.node import write_files
from tuchanka.manage.apply.wanted import instances_on
from tuchanka.manage.install import machines, pipeline
from tuchanka.manage.install.needs import needs_of
from tuchanka.manage.operations import up
from tuchanka.postgres.long_work import run_long
from tuchanka.services import registry
from tuchanka.services.archive import repository
from tuchanka.services.archive.paths import PROBE
from tuchanka.services.archive.service import SERVER
from tuchanka.topology.types import Cluster
from tuchanka.waiting import together


async def make(deployment: Deployment, names: Sequence[str], progress: Progress) -> None:
    """Give machines that have nothing all packages, files and secrets of their parts."""
    for name in names:
        changes.keep_note(deployment.path, "machine", name, changes.BEGUN)
    if isinstance(deployment, Lab):
        emptied = [name for name in names if "install" in deployment.stages(name)]
        await pipeline.make_machines(deployment, names, progress)
        await together(*(make_ready(deployment.machine(name)) for name in names))
        for name in emptied:
            with progress.step("install", name) as note:
                await machines.install(deployment, deployment.machine(name), note)
        await together(
            *(up.serve(deployment, one.name, progress) for one in deployment.topology.services if one.name in names)
        )
    else:
        await together(*(_install(deployment, name, progress) for name in names))
        await open_shared_directory(deployment, names)


async def _install(servers: Deployment, name: str, progress: Progress) -> None:
    """Install a server; where a lab takes a snapshot, a server writes everything to its disks."""
    servers.keep_stages(name, servers.stages(name) or ("create",))
    with progress.step("install", name) as note:
        await machines.install(servers, servers.machine(name), note)
        if units := registry.units(servers.topology, name):
            await servers.machine(name).run(["systemctl", "start", "--no-block", *units])
        await sync(servers.machine(name))
    servers.keep_stages(name, (*servers.stages(name), "install"))


async def sync(machine: Node) -> None:
    """Have all on its disks that was written so far."""
    await run_long(machine, ["sync"], what="sync")


async def found(deployment: Deployment, cluster: Cluster, change: int, progress: Progress) -> None:
    """Make a cluster on machines that are installed, and start it.

    Raises:
        DeploymentError: a data directory isn't empty, or a fencing device doesn't say that its node is on.
    """
    if isinstance(deployment, Lab):
        await up.up(deployment, (cluster,), progress)
        return
    assert isinstance(deployment, Servers)  # noqa: S101 - there is no third kind
    if not changes.is_set_up(deployment, cluster):
        await ask_devices(deployment, cluster, progress)
        with progress.step("setup", cluster.name):
            for instance in cluster.instances:
                await copies.make_room(deployment, instance, change)
            await stack_of(cluster).setup(Bare(deployment.topology, deployment.stack_of, deployment.hold), cluster)
            await together(*map(sync, deployment.nodes(cluster)))
    changes.keep_note(deployment.path, "cluster", cluster.name, changes.MADE)
    await start(deployment, cluster, progress)


async def ask_devices(deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
    """Go on only where each fencing device tells every other node that its own is on.

    Raises:
        DeploymentError: one doesn't.
    """
    for device in cluster.fencing.devices:
        with progress.step("device", device.node):
            for answer in await require(stack_of(cluster).fencer, cluster).ask_device(deployment, cluster, device):
                if answer.says != "on":
                    what = f"its fencing device, queried from {answer.by}, reports: {answer.says or answer.problem}"
                    raise DeploymentError(
                        what,
                        where=device.node,
                        hint="correct the device's parameters or password, and run apply again",
                    )


async def start(deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
    """Start what was made of a cluster; its data is never made anew from here on. Only a kill leaves that to do."""
    for node in cluster.nodes:
        deployment.keep_stages(node.name, STAGES)
    for instance in cluster.instances:
        changes.keep_note(deployment.path, "instance", instance.name, "")
    try:
        await up.bring_up(deployment, cluster, progress)
    except TuchankaError:
        changes.keep_note(deployment.path, "cluster", cluster.name, "")
        raise
    changes.keep_note(deployment.path, "cluster", cluster.name, "")


async def equip(deployment: Deployment, earlier: Sequence[Deployment], name: str, paths: Collection[str]) -> None:
    """Give a machine that runs the packages, secrets and units of its new part, and these files."""
    topology, machine = deployment.topology, deployment.machine(name)
    if topology.on_servers:
        await SYSTEM.installer.install(
            machine, await SYSTEM.installer.find_missing(machine, needs_of(topology, name).packages)
        )
    before = [other for other in earlier if other.topology.has_machine(name)]
    if PROBE in paths:  # the node begins to use an archive
        await open_shared_directory(deployment, [name])
    certifies = name in registry.certified(topology) and any(
        one.topology.accounts != topology.accounts for one in before
    )
    if certifies:  # one that was made for backups may lack VIPs that have come since
        forget_certificates(deployment.folder, [name])
    units, secrets = registry.units(topology, name), machines.all_secrets(deployment, name)
    if old := sorted({unit for other in before for unit in registry.units(other.topology, name)} - {*units}):
        await machine.run(["systemctl", "disable", "--quiet", "--now", *old], check=False)
    consumed = {path for service in registry.used(topology) for path in service.consumes} & secrets.keys()
    other = {path for one in before for path, _ in machines.all_secrets(one, name).items() ^ secrets.items()}
    if certifies:
        other |= certificate_files(deployment.folder, topology, topology.machine(name)).keys()
    await write_files(machine, topology, {*paths, *consumed, *other}, secrets)
    await machines.prepare(topology, machine)
    await machine.run(["systemctl", "daemon-reload"])
    if units:
        await machine.run(["systemctl", "start", "--no-block", *units])
    for server in {SERVER, repository.UNIT}.intersection(units):  # it reads its configuration when it starts
        await machine.run(["systemctl", "try-restart", server])


async def retire(deployment: Deployment, name: str, change: int) -> None:
    """Take all of its part from a node that has left, and set its data aside; ``lab`` has it still."""
    topology, machine = deployment.topology, deployment.machine(name)
    cluster = topology.cluster_of(name)
    changes.keep_note(deployment.path, "machine", name, changes.BEGUN)
    if units := registry.units(topology, name):
        await machine.run(["systemctl", "disable", "--quiet", "--now", *units], check=False)
    await configuration_of(cluster).members.dismiss(cluster, machine)
    for instance in instances_on(topology, name):
        await copies.set_aside(machine, instance.paths, change)
    own = machine_files(topology, name).keys() - system_files(topology, topology.machine(name)).keys()
    own |= {*machines.all_secrets(deployment, name), RECORD}
    removals = "".join(f"{line_for(path, 'rm', '-f', path)}\n" for path in sorted(own))
    await machine.run(["sh", "-e"], stdin=f"{removals}systemctl daemon-reload\n".encode())


async def let_go(deployment: Deployment, name: str, text: str, *, answers: bool) -> None:
    """Remember a machine that is in the topology of this text, and in no later one; a lab's is switched off."""
    machine = deployment.machine(name)
    changes.keep_retired(deployment.path, name, text)
    if isinstance(machine, Power):
        await machine.shut_down()
        return
    deployment.keep_stages(name, ())
    if answers and deployment.topology.is_node(name):
        await machine.run(["rm", "-f", STATE])
