"""Installs one machine, in the same way for servers and labs. A lab first creates a blank machine."""

import base64
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from tuchanka.base import directories
from tuchanka.base.files import File
from tuchanka.cluster.archive.ownership import render_own_confs
from tuchanka.cluster.contract.blueprint import blueprint_of
from tuchanka.cluster.contract.stack import machine_files, stack_of, stacks_of
from tuchanka.cluster.deployment.archive_ids import read_archive_ids
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.progress import Note
from tuchanka.cluster.deployment.record import REPLACED, with_record
from tuchanka.cluster.deployment.secrets import authority_files, certificate_files, ensure_keys, ssh_files
from tuchanka.cluster.deployment.system import ENABLE, system_files
from tuchanka.machines.base import Bmc, LiveSnapshots, Machine, Node, come_to_rest, make_ready
from tuchanka.machines.systems import system_of
from tuchanka.machines.systems.server_files import NOTE_DRIVER
from tuchanka.manage.install.needs import instances_on, needs_authority, needs_of
from tuchanka.manage.install.own_files import (
    PROXY_READERS,
    certificates_in,
    keys_in,
    keytab_in,
    password_in,
    read_receiver_secret,
)
from tuchanka.manage.install.package import stage_package
from tuchanka.manage.install.supplies import carry_hosting_packages, meet_requirements
from tuchanka.node.archive.paths import STORE_CA, locate_archive
from tuchanka.node.roles.settings import DIRECTORY_PASSWORD
from tuchanka.services import monitor, registry, store
from tuchanka.services.accounts.nodes import KEYTABS
from tuchanka.services.archive.service import PASSPHRASE, archived_here, secrets_conf
from tuchanka.services.base import DIRECTORY_CA
from tuchanka.services.node_package import LINK, render_package
from tuchanka.services.proxy.service import locate_tls_file
from tuchanka.services.replicas import view_as_node
from tuchanka.stacks.common.instance import replicator_files
from tuchanka.stacks.common.replication_tls import prepare_node
from tuchanka.topology.endpoint import list_proxied
from tuchanka.topology.services import Accounts, Archive
from tuchanka.topology.types import Cluster, Topology

# --- What a node needs of the user's own directory and KDC: files that the topology names


def account_files(accounts: Accounts) -> dict[str, File]:
    """Return path on a node → file for the user's LDAP password, LDAP CA and Kerberos keytab, where configured.

    Raises:
        InputError: a file that the topology names can't be used.
    """
    files: dict[str, File] = {}
    if accounts.directory and accounts.directory.password_file:
        password = password_in(Path(accounts.directory.password_file))
        files[DIRECTORY_PASSWORD] = File(password, mode=0o600, owner="postgres", group="postgres")
    if accounts.directory and accounts.directory.ca_file:
        files[DIRECTORY_CA] = File(certificates_in(Path(accounts.directory.ca_file)))
    if accounts.realm and accounts.realm.keytab_file:
        keytab = keytab_in(Path(accounts.realm.keytab_file))
        files[KEYTABS] = File(base64.encodebytes(keytab).decode(), mode=0o600)
    return files


# --- What a node needs of the archive beside rendered files


def archive_secrets(deployment: Deployment, archive: Archive) -> dict[str, File]:
    """Return path → file of a node's secrets for each backup repository: S3 keys, the passphrase, the user's CA.

    Raises:
        InputError: a file that the topology names can't be used.
    """
    return {
        repository.locate(path): file
        for repository, place in archive.repositories.items()
        for path, file in _render_repository_secrets(deployment, place).items()
    }


def _render_repository_secrets(deployment: Deployment, archive: Archive) -> dict[str, File]:
    """Return path → file of a pgBackRest repository's secret configuration (passphrase, S3 keys) and its S3 CA."""
    secrets = deployment.secrets().services
    passphrase = password_in(Path(archive.passphrase_file)) if archive.passphrase_file else secrets[PASSPHRASE]
    own_id = read_archive_ids(deployment.folder).default
    render = partial(secrets_conf, passphrase=passphrase, own_path=own_id and locate_archive(archive.path, own_id))
    if archive.directory:
        return render()
    if archive.store is not None:
        return render(key=store.ACCESS_KEY, key_secret=secrets[store.SECRET])
    assert archive.key_file is not None  # noqa: S101 - an endpoint has one
    key, key_secret = keys_in(Path(archive.key_file))
    files = render(key=key, key_secret=key_secret)
    if archive.ca_file is not None:
        files[STORE_CA] = File(certificates_in(Path(archive.ca_file)))
    return files


LOCALE_S = 120.0
# The longest is to fill the database of a monitoring server, on a host that others keep busy.
PREPARE_S = 300.0
# What a boot would do about new units, for a machine that goes on without one.
AS_BOOTED = "systemctl daemon-reload; systemctl start --no-block multi-user.target"
# Arguments: units that their packages have enabled, and that only the cluster may start.
NOT_ON_BOOT = """\
for unit; do
    ! systemctl is-enabled --quiet "$unit" 2>/dev/null ||
        SYSTEMCTL_SKIP_SYSV=1 systemctl disable --quiet --no-reload "$unit"
done
"""
KEEP_REPLACED = f"""\
install -d -m 700 {REPLACED}
for file; do [ ! -e "$file" ] || [ -e "{REPLACED}$file" ] || cp -p --parents "$file" {REPLACED}; done
"""


async def create(lab: Lab, machine: Machine, _: Note) -> None:
    """Write a new lab machine's host name, address and SSH keys to its disk, before its first boot."""
    ensure_keys(lab.folder, lab.topology)
    files = system_files(lab.topology, lab.topology.machine(machine.name))
    files |= ssh_files(lab.folder, lab.topology, machine.name)
    await machine.seed(files)


async def install_for_snapshot(lab: Lab, machine: Machine, note: Note) -> None:
    """Boot a blank machine, install it like a server, and leave its disk ready for a snapshot."""
    await make_ready(machine)
    await install(lab, machine, note)
    if lab.topology.locale.split(".", maxsplit=1)[0] not in {"C", "POSIX"}:
        await machine.run(["locale-gen"], timeout=LOCALE_S)
    if isinstance(machine, LiveSnapshots):
        await machine.run(["sh", "-ec", AS_BOOTED])
    await come_to_rest(machine)


async def install(
    deployment: Deployment, machine: Node, note: Note, instead: Mapping[str, File] | None = None
) -> None:
    """Install the packages, files and secrets of its role on a machine that runs no cluster yet.

    ``instead`` maps paths to files that replace the rendered ones. ``note`` gets progress messages.

    Raises:
        DeploymentError: the machine's package sources lack a package.
    """
    topology, name = deployment.topology, machine.name
    await install_packages(topology, machine, note)
    await carry_hosting_packages(deployment, machine)
    if topology.is_node(name):
        stack_packages = system_of(topology).packages.stacks[topology.cluster_of(name).stack]
        await machine.run(["sh", "-ec", NOT_ON_BOOT, "systemctl", *stack_packages.not_on_boot])
    files = {**machine_files(topology, name), **(instead or {})}
    await machine.run(["sh", "-ec", KEEP_REPLACED, "keep", *files])
    if files.keys() & render_package().keys():
        await machine.run(["sh", "-e"], stdin=(await stage_package(machine)).encode())
    others = {path: file for path, file in with_record(files).items() if not path.startswith(LINK)}
    await machine.put(others | all_secrets(deployment, name))
    await prepare_node(deployment, machine)
    await prepare(topology, machine)
    await meet_requirements(deployment, machine)
    await machine.run(["systemctl", "daemon-reload"])
    for stack in stacks_of(topology):
        await stack.install(deployment, machine)


async def install_packages(topology: Topology, machine: Node, note: Note = lambda _: None) -> None:
    """Install the packages of a machine's role, and give it the directories that are the same on every system."""
    system = system_of(topology)
    if lacking := await system.installer.find_missing(machine, needs_of(topology, machine.name).packages):
        note(f"installing {len(lacking)} packages")
        await system.installer.install(machine, lacking)
    await _adapt_system(topology, machine)


async def _adapt_system(topology: Topology, machine: Node) -> None:
    """Run the distribution's script, if it has one, that gives a machine the directories that tuchanka expects."""
    if script := system_of(topology).commands.adapt:
        await machine.run(["sh", "-ec", script, "adapt"], timeout=PREPARE_S)


async def prepare(topology: Topology, machine: Node) -> None:
    """Run a machine's setup scripts once its files are installed; safe to repeat, also while the cluster runs."""
    await _adapt_system(topology, machine)
    for script in registry.prepare(topology, machine.name):
        await machine.run(["sh"], stdin=script.encode(), timeout=PREPARE_S)
    await machine.run(["sh", "-e"], stdin=finish(topology, machine.name).encode())


def all_secrets(deployment: Deployment, name: str) -> dict[str, File]:
    """Return path → file of a machine's secrets and certificates, but for those of its stack."""
    if deployment.topology.is_replica(name):
        view = deployment.at(view_as_node(deployment.topology, name))
        of_archive = archive_secrets(view, view.topology.archive) if view.topology.archive else {}
        return (
            service_files(deployment, name) | replicator_files(view, name) | of_archive | render_own_confs(view, name)
        )
    files = service_files(deployment, name)
    if deployment.topology.is_node(name):
        files |= replicator_files(deployment, name) | given_secrets(deployment, name)
        files |= render_own_confs(deployment, name)
    return files


def finish(topology: Topology, name: str) -> str:
    """Return the shell script that ends a machine's installation: time zone, directories, units on boot. Pure."""
    set_time_zone = f"ln -sf /usr/share/zoneinfo/{topology.timezone} /etc/localtime"
    lines = [set_time_zone if topology.environment.owns_machines else NOTE_DRIVER]
    units = [*registry.units(topology, name)]
    instances = (
        topology.find_replica(name)[0].instances if topology.is_replica(name) else instances_on(topology, name)
    )
    if copies := [instance.paths for instance in instances]:
        parents = [directories.parent_of(path) for paths in copies for path in (paths.config, *paths.storage)]
        lines.append(directories.script_lines("data", [*parents, *(paths.config for paths in copies)]))
    if topology.is_node(name):
        cluster = topology.cluster_of(name)
        units += blueprint_of(cluster.stack).units_on_boot(cluster)
    if units:
        lines.append(f"{ENABLE} {' '.join(units)}")
    return "\n".join([*lines, ""])


def service_files(deployment: Deployment, name: str) -> dict[str, File]:
    """Return path → file of the secrets and TLS certificates for a machine's optional services, such as proxies."""
    topology = deployment.topology
    files = registry.secret_files(topology, name, deployment.secrets().services) | read_proxy_files(topology, name)
    if needs_authority(topology, name):
        files |= authority_files(deployment.folder, topology)
    if name in registry.certified(topology):
        files |= certificate_files(deployment.folder, topology, topology.machine(name))
    return files


def read_proxy_files(topology: Topology, name: str) -> dict[str, File]:
    """Return path → file of the user's certificates and keys for a machine's proxies."""
    return {
        locate_tls_file(instance, key): File(PROXY_READERS[key](Path(local)), mode=0o640, group="postgres")
        for instance in list_proxied(topology, name)
        if instance.proxy
        for key, local in instance.proxy.tls_files.items()
    }


def given_secrets(deployment: Deployment, node: str) -> dict[str, File]:
    """Return path → file of a node's user-supplied secrets: fencing, LDAP, Kerberos, notifications, backups."""
    cluster, archive = deployment.topology.cluster_of(node), deployment.topology.archive
    return (
        blueprint_of(cluster.stack).fencing_files(cluster, node, device_passwords(deployment, cluster))
        | account_files(deployment.topology.accounts)
        | _read_receivers(deployment.topology)
        | (archive_secrets(deployment, archive) if archive and archived_here(cluster, node) else {})
    )


def _read_receivers(topology: Topology) -> dict[str, File]:
    """Return path on a node → file with a notification receiver's URL or token, read from the user's local file."""
    return {
        remote: File(f"{read_receiver_secret(key, Path(local))}\n", mode=0o640, group="postgres")
        for key, local, remote in monitor.list_secret_files(topology)
    }


def device_passwords(deployment: Deployment, cluster: Cluster) -> dict[str, str]:
    """Return node → the password of its fencing device, of those that have one.

    Raises:
        InputError: a password's file can't be read, or isn't one line.
    """
    devices = cluster.fencing.devices
    virtual = {device.node: deployment.machine(device.node) for device in devices if device.bmc}
    of_bmcs = {node: machine.bmc_password() for node, machine in virtual.items() if isinstance(machine, Bmc)}
    given = {device.node: password_in(Path(device.password_file)) for device in devices if device.password_file}
    return of_bmcs | given


# --- Everything that is rendered of a topology, in one tree


def tree(topology: Topology) -> dict[str, str]:
    """Return all that a topology renders, as path → text: files in ``nodes/NODE/``, scripts in ``pcs/CLUSTER/``."""
    files = {
        f"nodes/{machine.name}{path}": file.content
        for machine in topology.machines
        for path, file in machine_files(topology, machine.name).items()
    }
    for cluster in topology.clusters:
        scripts = stack_of(cluster).render_scripts(topology, cluster)
        files |= {f"pcs/{cluster.name}/{name}": text for name, text in scripts.items()}
    return files
