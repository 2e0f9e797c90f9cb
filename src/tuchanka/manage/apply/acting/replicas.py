"""Brings a replica's machine to the topology, from any state. No step here concerns the cluster's service."""

from collections.abc import Iterable

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import File
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.contract.stack import find_primary_node, machine_files
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.deployment.secrets import certificate_files
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.replicas import keepers
from tuchanka.cluster.replicas.marks import FORGET
from tuchanka.machines.base import Node, make_ready
from tuchanka.manage.apply.acting.files import write_files
from tuchanka.manage.apply.acting.machines import sync_disks
from tuchanka.manage.apply.planning.model import ReplicaRestart
from tuchanka.manage.apply.planning.replicas import COMPLETE, find_differing
from tuchanka.manage.install import machines, pipeline
from tuchanka.manage.install.firewall import has_firewall, list_openings, open_ports
from tuchanka.manage.install.supplies import supply_joining_node
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.long_work import Meter
from tuchanka.node.postgres.recover import is_standby
from tuchanka.node.postgres.replicator import trust_file
from tuchanka.node.replica import files
from tuchanka.node.replica.server import drain_server, is_outdated, observe_server, read_control_file, stop_server
from tuchanka.postgres.config import APPLY_NONLOCAL_BIND
from tuchanka.postgres.replica_files import make_replica_settings
from tuchanka.services import observer, registry
from tuchanka.services.replicas import describe_copy, view_as_node


async def update_replicas(deployment: Lab | Servers, names: Iterable[str], progress: Progress) -> None:
    """Install or update these replica machines in turn, and wait for each new copy of the data."""
    for name in names:
        if isinstance(deployment, Lab):
            if "install" not in deployment.stages(name):
                await pipeline.make_machines(deployment, [name], progress)
            await make_ready(deployment.machine(name))
        with progress.step("replica", name) as note:
            await _update_replica(deployment, name, note)


async def certify_replica(deployment: Lab | Servers, name: str) -> None:
    """Give a replica that is installed its current certificate; sessions continue."""
    topology, machine = deployment.topology, deployment.machine(name)
    if deployment.made(name) and await keepers.read_mark(machine, files.SETTINGS):
        certificate = certificate_files(deployment.folder, topology, topology.machine(name))
        await write_files(machine, topology, certificate.keys(), certificate)
        await machine.run(["systemctl", "try-reload-or-restart", files.SERVER.format("*")])


async def _update_replica(deployment: Lab | Servers, name: str, note: Note) -> None:
    """Install a replica's machine if necessary, write the files that differ, and request its missing copies.

    The keeper is the replica's daemon that restores and runs each copy. The marker file ``COMPLETE`` is absent during
    an update, so that an interrupted update is repeated.
    """
    topology, machine = deployment.topology, deployment.machine(name)
    cluster, secrets = topology.find_replica(name)[0], machines.all_secrets(deployment, name)
    old_settings = await keepers.read_mark(machine, files.SETTINGS)
    if not old_settings or "install" not in deployment.stages(name):
        deployment.keep_stages(name, ("create",))
        await machine.run(["sh", "-ec", FORGET])
        await machines.install(deployment, machine, note)
        await sync_disks(machine)
        deployment.keep_stages(name, ("create", "install"))
    for instance in cluster.instances:
        primary = deployment.machine(await find_primary_node(deployment, cluster, instance))
        if trusted := await keepers.read_mark(primary, trust_file(instance.name)):
            secrets[trust_file(instance.name)] = File(f"{trusted}\n")
    wanted = machine_files(topology, name) | secrets
    paths = await find_differing(machine, wanted)
    if not paths and await keepers.read_mark(machine, COMPLETE):
        return
    await machine.run(["rm", "-f", COMPLETE])
    await _install_dependencies(deployment, machine, note)
    if old_settings:
        await _stop_changed_servers(
            machine, files.parse_replica_settings(old_settings), make_replica_settings(topology, name)
        )
    if units := [path.rpartition("/")[2] for path in paths if path not in wanted and "@." not in path]:
        await machine.run(["systemctl", "disable", "--quiet", "--now", *units])
    await write_files(machine, topology, paths, secrets)
    for path in await find_differing(machine, wanted):
        raise DeploymentError(f"{path} still differs after it was written", where=name, hint="check what rewrites it")
    await machines.prepare(topology, machine)
    reload = f"systemctl daemon-reload; systemctl try-reload-or-restart '{files.SERVER.format('*')}'"
    start = f'{APPLY_NONLOCAL_BIND}; {reload}; systemctl enable --quiet --now "$@"'
    await machine.run(["sh", "-ec", start, "start", *registry.units(topology, name)])
    await machine.run(["sh", "-ec", observer.ACTIVATION])
    for instance in cluster.instances:
        if old_settings and await is_standby(machine, instance.paths):
            await keepers.restart_keeper(machine, instance)
        else:
            await keepers.request_restore(deployment, name, instance, "restore", note)
    await keepers.write_mark(machine, COMPLETE, "yes")


async def _install_dependencies(deployment: Lab | Servers, machine: Node, note: Note) -> None:
    """Give the replica its packages and open ports, and the libraries, locales and files that the databases use."""
    topology, name = deployment.topology, machine.name
    if topology.environment.has_mirror:
        await machines.install_packages(topology, machine, note)
    if await has_firewall(topology, machine):
        await open_ports(topology, machine, "only", list_openings(topology, name))
    view = deployment.at(view_as_node(topology, name))
    for instance in view.topology.clusters[0].instances:
        note(await supply_joining_node(view, instance, name, [node for node in instance.nodes if node != name]))


async def _stop_changed_servers(machine: Node, old: files.ReplicaSettings, new: files.ReplicaSettings) -> None:
    """Drain and stop the servers whose delay changes, and those of removed instances; the data stays.

    A keeper that would restart its server with other limits is stopped, until it has the new settings.
    """
    staying = {(instance.name, instance.postgresql, instance.port) for instance in new.instances}
    for instance in old.instances:
        must_stop = old.delay_s != new.delay_s or (instance.name, instance.postgresql, instance.port) not in staying
        if must_stop or old.limits != new.limits:
            await machine.run(["systemctl", "stop", files.KEEPER.format(instance.name)])
        if must_stop:
            await drain_server(machine, instance)
            await stop_server(machine, instance)


async def wait_for_restart(deployment: Lab | Servers, restart: ReplicaRestart, progress: Progress) -> None:
    """Wait until a replica's keeper has restarted its server with the topology's settings.

    The wait lasts as long as the server makes progress, since a new limit has to arrive with the primary's WAL.

    Raises:
        DeploymentError: the keeper waits for an administrator.
    """
    topology, machine = deployment.topology, deployment.machine(restart.replica)
    instance = topology.find_replica(restart.replica)[0].instance(restart.instance)
    copy, own = describe_copy(topology, instance, machine.name), make_replica_settings(topology, machine.name).limits
    meter, replayed = Meter(machine, servers=[instance.paths.data]), 0

    async def has_restarted() -> bool:
        nonlocal replayed
        await keepers.wait_for_keeper(machine, instance, note)
        await meter.measure()
        seen = await observe_server(machine, copy)
        replayed = max(replayed, lsn(seen.replayed))
        if not (seen.in_recovery and restart.limits.items() <= seen.limits.items()):
            return False
        return not is_outdated(seen, await read_control_file(machine, copy), own)

    with progress.step("restart", machine.name) as note:
        await machine.run(["systemctl", "start", files.KEEPER.format(instance.name)])
        await wait_until(
            has_restarted,
            deadline_s=keepers.QUIET_S,
            interval_s=1,
            what=f"the restart of {instance.name} on {machine.name}",
            remaining=lambda: {**meter.remaining, "replay": -replayed},
            hint="the replica goes on trying; run 'tuchanka replicas' for its state",
        )
