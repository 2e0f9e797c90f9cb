"""Installs, reconfigures and removes machines, and creates clusters on newly installed machines."""

from collections.abc import Collection, Mapping, Sequence

from tuchanka.base.directories import line_for
from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError, TuchankaError
from tuchanka.base.files import File
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import machine_files, require_part, stack_of
from tuchanka.cluster.deployment.folder import STAGES
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.record import RECORD, REPLACED
from tuchanka.cluster.deployment.secrets import certificate_files, forget_certificates
from tuchanka.cluster.deployment.servers import Bare, Servers
from tuchanka.cluster.deployment.shared_state import STATE
from tuchanka.cluster.deployment.system import SECOND_LINK, system_files
from tuchanka.cluster.proxy_drain import drain_proxies, wait_for_long_transactions
from tuchanka.machines.base import Node, Power, TwoLinks, make_ready
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting import copies
from tuchanka.manage.apply.acting.files import write_files
from tuchanka.manage.apply.planning.archive_place import list_new_directories, open_shared_directory
from tuchanka.manage.apply.planning.wanted import find_impact
from tuchanka.manage.apply.single_server import hand_over
from tuchanka.manage.install import machines, pipeline
from tuchanka.manage.install.firewall import open_ports
from tuchanka.manage.install.inventory import list_drop_in_directories
from tuchanka.manage.install.needs import instances_on
from tuchanka.manage.install.supplies import carry_hosting_packages, supply_joining_node
from tuchanka.manage.operations import up
from tuchanka.node.archive.paths import PROBE
from tuchanka.node.postgres.long_work import run_long
from tuchanka.services import links, observer, registry
from tuchanka.services.archive import repository
from tuchanka.services.archive.service import SERVER
from tuchanka.services.node_package import HOME as PROGRAMS_HOME
from tuchanka.services.node_package import LINK, render_package
from tuchanka.services.proxy.service import PROXY_PATHS, RELOAD, ends_sessions
from tuchanka.topology.endpoint import list_proxied, list_proxy_hosts
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import find_second_address, list_rewired
from tuchanka.topology.network import PROXY
from tuchanka.topology.types import Cluster, Topology

GIVEN_UP_S = 120
"""A node that has just died is a member until it is fenced."""
CONFIGURE_LINK = 'networkctl reload; until ip -4 address show to "$1" | grep -q .; do sleep 0.1; done'
REMOVE_PACKAGE = f"rm -rf {PROGRAMS_HOME}/node {PROGRAMS_HOME}/versions\n"


async def install_machines(deployment: Deployment, names: Sequence[str], progress: Progress) -> None:
    """Install the packages, files and secrets that these new or wiped machines need for their roles.

    A lab first creates its new machines, and installs them with a snapshot of each stage. Servers, and lab machines
    that have lost their installation, are installed in place.
    """
    for name in names:
        changes.record_note(deployment.path, "machine", name, changes.BEGUN)
    in_place = names
    if isinstance(deployment, Lab):
        in_place = [name for name in names if "install" in deployment.stages(name)]
        await pipeline.make_machines(deployment, names, progress)
        await together(*(make_ready(deployment.machine(name)) for name in names))
    await together(*(install_in_place(deployment, name, progress) for name in in_place))
    await open_shared_directory(deployment, names)
    if isinstance(deployment, Lab):  # a lab owns its S3 store, KDC and Zabbix server, so it waits for them
        # A new proxy finds the primary only when the nodes have their role checks.
        services = [
            host.name for host in deployment.topology.services if host.name in names and PROXY not in host.runs
        ]
        await together(*(up.start_service_machine(deployment, name, (), progress) for name in services))


async def install_in_place(
    deployment: Deployment, name: str, progress: Progress, instead: Mapping[str, File] | None = None
) -> None:
    """Install a running machine; ``instead`` maps paths to files that replace the rendered ones.

    No snapshot or boot follows, so this also starts the machine's units and flushes its disks.
    """
    machine = deployment.machine(name)
    deployment.keep_stages(name, deployment.stages(name) or ("create",))
    with progress.step("install", name) as note:
        await machines.install(deployment, machine, note, instead)
        if units := registry.units(deployment.topology, name):
            await machine.run(["systemctl", "start", "--no-block", *units])
        await sync_disks(machine)
    if "install" not in deployment.stages(name):
        deployment.keep_stages(name, (*deployment.stages(name), "install"))


async def rewire_lab(deployment: Deployment, earlier: Sequence[Topology], *, is_adding: bool) -> None:
    """Add (``is_adding``) or remove the client-network interfaces of a lab's machines; servers are left alone."""
    for name in list_rewired(deployment.topology, earlier):
        machine, address = deployment.machine(name), find_second_address(deployment.topology.machine(name))
        if not (isinstance(deployment, Lab) and isinstance(machine, TwoLinks)) or is_adding != bool(address):
            continue
        await deployment.provider.prepare()
        await machine.rewire()
        if address and deployment.made(name):
            await write_files(machine, deployment.topology, [SECOND_LINK])
            await machine.run(["sh", "-ec", CONFIGURE_LINK, "networkctl", str(address)])


async def sync_disks(machine: Node, instances: Sequence[Instance] = ()) -> None:
    """Flush the system's file systems, and those of the machine's copies of new instances."""
    created = [instance for instance in instances if machine.name in instance.nodes and not instance.data_from]
    storage = [path for instance in created for path in instance.paths.storage]
    script = 'for path; do [ ! -d "$path" ] || sync --file-system "$path/"; done'
    await run_long(machine, ["sh", "-ec", script, "sync", "/etc", "/usr", "/var/lib", *storage], what="sync")


async def create_cluster(deployment: Deployment, cluster: Cluster, change: int, progress: Progress) -> None:
    """Create a cluster on installed machines, and start it.

    The stack's ``setup`` is the same for labs and servers. Only its surroundings differ: a lab undoes an interrupted
    setup by a rollback, but a server has no snapshot and may hold its owner's data, so its directories are checked
    and set aside. A lab's network can't reach a real fencing device, so only servers query theirs.

    ``change`` is the number of this ``apply``, which goes into the names of the directories that are set aside.

    Raises:
        DeploymentError: a data directory isn't empty, or a fencing device doesn't say that its node is on.
    """
    if isinstance(deployment, Lab):
        await up.create_and_start(deployment, (cluster,), progress)
        return
    assert isinstance(deployment, Servers)  # noqa: S101 - there is no third kind
    if not changes.is_set_up(deployment, cluster):
        await ask_devices(deployment, cluster, progress)
        with progress.step("setup", cluster.name):
            for instance in (instance for instance in cluster.instances if not instance.data_from):
                await copies.clear_directories(deployment, instance, change)
            await stack_of(cluster).setup(Bare(deployment.topology, deployment.hold), cluster)
            await together(*(sync_disks(node, cluster.instances) for node in deployment.nodes(cluster)))
        for instance in (instance for instance in cluster.instances if instance.data_from):
            await hand_over.hand_over(deployment, instance, progress)
    changes.record_note(deployment.path, "cluster", cluster.name, changes.MADE)
    await start_new_cluster(deployment, cluster, progress)


async def ask_devices(deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
    """Raise ``DeploymentError`` unless each fencing device, queried from each other node, reports power on."""
    for device in cluster.fencing.devices:
        with progress.step("device", device.node):
            fencer = require_part(stack_of(cluster).fencer, cluster)
            for answer in await fencer.ask_device(deployment, cluster, device):
                if answer.says != "on":
                    what = f"its fencing device, queried from {answer.by}, reports: {answer.says or answer.problem}"
                    hint = "correct the device's parameters or password, and run apply again"
                    raise DeploymentError(what, where=device.node, hint=hint)


async def start_new_cluster(deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
    """Start a newly created cluster. From here on, its data is never created again."""
    if not any("setup" in deployment.stages(node.name) for node in cluster.nodes):
        await hand_over.start_stack(deployment, cluster, progress)
    for node in cluster.nodes:
        deployment.keep_stages(node.name, STAGES)
    for instance in cluster.instances:
        changes.record_note(deployment.path, "instance", instance.name, "")
    try:
        await up.bring_up(deployment, cluster, progress)
    except TuchankaError:
        changes.record_note(deployment.path, "cluster", cluster.name, "")
        raise
    changes.record_note(deployment.path, "cluster", cluster.name, "")


async def install_dependencies(deployment: Deployment, instance: Instance, node: str, progress: Progress) -> None:
    """Give a new copy's node what the databases need outside their data directory."""
    with progress.step("supply", node) as note:
        others = [name for name in instance.nodes if name != node]
        if unknown := await supply_joining_node(deployment, instance, node, others):
            note(f"the dependencies of {instance.name} are unknown: {unknown}")


async def is_reachable(deployment: Deployment, name: str) -> bool:
    """Say whether a machine runs a command."""
    try:
        await deployment.machine(name).run(["true"])
    except MachineError, DeadlineExceeded:
        return False
    return True


async def wait_until_lost(deployment: Deployment, cluster: Cluster, node: str, progress: Progress) -> None:
    """Wait until the cluster has given up a node that does not answer."""
    with progress.step("given up", node):
        await wait_until(
            lambda: stack_of(cluster).is_lost(deployment, cluster, node),
            deadline_s=GIVEN_UP_S,
            interval_s=1,
            what=f"the removal of the unreachable node {node} from the cluster",
            hint="power the node off, and run apply again when 'tuchanka status' shows it as fenced",
        )


async def add_packages(topology: Topology, machine: Node) -> None:
    """Install the packages that a machine's role needs, if it can reach a mirror; a lab keeps those of its image."""
    if topology.environment.has_mirror:
        await machines.install_packages(topology, machine)


async def change_services(
    deployment: Deployment, earlier: Sequence[Deployment], name: str, paths: Collection[str]
) -> None:
    """Bring the optional services of a running machine, such as proxies or backups, in line with the topology.

    This installs their packages and secrets, writes ``paths``, starts their units, and stops those that only the
    ``earlier`` deployments had.
    """
    topology, machine = deployment.topology, deployment.machine(name)
    await add_packages(topology, machine)
    await carry_hosting_packages(deployment, machine)
    before = [old for old in earlier if old.topology.has_machine(name)]
    for old in before:  # PgBouncer's unit drains it, but can't refuse to stop
        await wait_for_long_transactions(old, name, _list_interrupted_proxies(old.topology, topology, name))
    if PROBE in paths:  # the node begins to use an archive
        await open_shared_directory(deployment, [name])
    elif directories := list_new_directories([old.topology for old in before], topology, name):
        await open_shared_directory(deployment, [name], directories)
    needs_certificate = name in registry.certified(topology) and any(
        old.topology.accounts != topology.accounts for old in before
    )
    if needs_certificate:  # a certificate that was made for backups may lack VIPs that were added since
        forget_certificates(deployment.folder, [name])
    units, secrets = registry.units(topology, name), machines.all_secrets(deployment, name)
    if removed_units := sorted({unit for old in before for unit in registry.units(old.topology, name)} - {*units}):
        await machine.run(["systemctl", "disable", "--quiet", "--now", *removed_units], check=False)
        # A timer's service may still run, or have failed; systemd would list it as failed after its removal.
        services = [unit.replace(".timer", ".service") for unit in removed_units]
        for verb in ("stop", "reset-failed"):
            await machine.run(["systemctl", verb, *services], check=False)
    consumed = {path for service in registry.used(topology) for path in service.consumes} & secrets.keys()
    changed_secrets = {
        path for old in before for path, _ in machines.all_secrets(old, name).items() ^ secrets.items()
    }
    if needs_certificate:
        changed_secrets |= certificate_files(deployment.folder, topology, topology.machine(name)).keys()
    await write_files(machine, topology, {*paths, *consumed, *changed_secrets}, secrets)
    await machines.prepare(topology, machine)
    await machine.run(["systemctl", "daemon-reload"])
    changes_package = any(path.startswith(LINK) for path in paths)
    if changes_package and machine_files(topology, name).keys().isdisjoint(render_package()):
        await machine.run(["sh", "-ec", REMOVE_PACKAGE])
    if any(find_impact(topology, name, path).activation is None for path in {*paths, *changed_secrets}):
        for server in {SERVER, repository.UNIT}.intersection(units):  # it reads its configuration when it starts
            await machine.run(["systemctl", "try-restart", server])
    if units:
        await machine.run(["systemctl", "start", "--no-block", *units])


def _list_interrupted_proxies(before: Topology, after: Topology, machine: str) -> list[Instance]:
    """Return the instances whose proxy on the machine is stopped or restarted by this change of the topology."""
    return [
        instance
        for instance in list_proxied(before, machine)
        if ends_sessions(instance, machine_files(before, machine), machine_files(after, machine))
    ]


async def retire_node(deployment: Deployment, name: str, change: int) -> None:
    """Uninstall a former node, and rename its data with the number ``change``; ``deployment`` still has it."""
    topology, machine = deployment.topology, deployment.machine(name)
    cluster = topology.cluster_of(name)
    changes.record_note(deployment.path, "machine", name, changes.BEGUN)
    await stop_services(deployment, name)
    await configuration_of(cluster).members.dismiss(cluster, machine)
    for instance in instances_on(topology, name):
        await copies.set_data_aside(machine, instance.paths, change)
    await remove_installation(deployment, name)


async def retire_service_machine(deployment: Deployment, name: str) -> None:
    """Uninstall a removed replica or auxiliary machine, such as a proxy host, with the backups of its secrets."""
    changes.record_note(deployment.path, "machine", name, changes.BEGUN)
    await stop_services(deployment, name)
    await remove_installation(deployment, name)
    await deployment.machine(name).run(["rm", "-rf", f"{REPLACED}/etc/tuchanka"])


async def retire_witness(deployment: Deployment, name: str) -> None:
    """Remove this deployment's backup server, observer, routes and proxies from a former witness.

    Its quorum daemon is not touched, since it may vote for other deployments.
    """
    topology, machine = deployment.topology, deployment.machine(name)
    changes.record_note(deployment.path, "machine", name, changes.BEGUN)
    if repository.is_repository_host(topology, name):
        await stop_services(deployment, name)
        paths = [*repository.RepositoryService().files(topology, name), *machines.all_secrets(deployment, name)]
        await machine.run(["sh", "-ec", 'rm -f "$@"; systemctl daemon-reload', "retire", *paths])
    for belongs, activation in (
        (observer.is_observer_file, observer.ACTIVATION),
        (links.is_routes_file, links.ACTIVATE_ROUTES),
    ):
        if paths := [*filter(belongs, machine_files(topology, name))]:
            await machine.run(["sh", "-ec", f'rm -f "$@"\n{activation}', "retire", *paths])
    if list_proxied(topology, name):
        paths = [path for path in machine_files(topology, name) if path.startswith(PROXY_PATHS)]
        await machine.run(["sh", "-ec", f'rm -f "$@"\n{RELOAD}', "retire", *paths])


async def stop_services(deployment: Deployment, name: str) -> None:
    """Stop and disable the systemd units of a machine's optional services, such as proxies or backups."""
    if units := registry.units(deployment.topology, name):
        async with drain_proxies(deployment, name, list_proxied(deployment.topology, name)):
            await deployment.machine(name).run(["systemctl", "disable", "--quiet", "--now", *units], check=False)


async def remove_installation(deployment: Deployment, name: str) -> None:
    """Remove tuchanka's files and secrets from a machine; its data and its packages stay."""
    topology, machine = deployment.topology, deployment.machine(name)
    paths = machine_files(topology, name).keys() - system_files(topology, topology.machine(name)).keys()
    paths |= {*machines.all_secrets(deployment, name), RECORD}
    removals = "".join(f"{line_for(path, 'rm', '-f', path)}\n" for path in sorted(paths))
    for drop_ins in list_drop_in_directories(paths):
        removals += f"[ ! -d {drop_ins} ] || rmdir --ignore-fail-on-non-empty {drop_ins}\n"
    if paths & render_package().keys():
        removals += REMOVE_PACKAGE
    if any(map(links.is_routes_file, paths)):
        removals += f"{links.ACTIVATE_ROUTES}\n"
    if topology.machine(name) in list_proxy_hosts(topology):
        removals += RELOAD
    await machine.run(["sh", "-e"], stdin=f"{removals}systemctl daemon-reload\n".encode())
    await open_ports(topology, machine, "only", ())


async def release_machine(deployment: Deployment, name: str, text: str, *, is_reachable: bool) -> None:
    """Record a removed machine with the ``text`` of the last topology that had it; a lab's machine is shut down."""
    machine = deployment.machine(name)
    changes.record_retired_machine(deployment.path, name, text)
    forget_certificates(deployment.folder, [name])  # a later machine of this name may have another address
    if isinstance(machine, Power):
        await machine.shut_down()
        return
    deployment.keep_stages(name, ())
    if is_reachable and deployment.topology.is_node(name):
        await machine.run(["rm", "-f", STATE])
