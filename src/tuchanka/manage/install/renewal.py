"""New passwords and certificates for clusters that serve.

They are the deployment's at once, and each machine is marked as owing them until it has them in force. Whatever
brings a cluster up ends that: after a kill, and after a rollback to a time when the machines had the old ones.
"""

from collections.abc import Collection, Mapping
from enum import StrEnum

from tuchanka.base.errors import DeploymentError, TuchankaError
from tuchanka.base.files import File
from tuchanka.base.waiting import apart, together
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import find_primary_node, stack_of
from tuchanka.cluster.deployment.model import Deployment, needed_by
from tuchanka.cluster.deployment.progress import Progress, Silent
from tuchanka.cluster.deployment.secrets import (
    OF_ALL,
    authority_files,
    certificate_files,
    ensure_secrets,
    forget_certificates,
    forget_role_certificates,
)
from tuchanka.cluster.state_store.record import Marks
from tuchanka.machines.base import Node, make_ready
from tuchanka.manage.install.needs import needs_authority
from tuchanka.services import heartbeat, registry
from tuchanka.services.proxy import service as proxy
from tuchanka.stacks.common.instance import password_files, set_heartbeat_password, set_passwords
from tuchanka.stacks.common.replication_tls import renew_trust
from tuchanka.topology.endpoint import list_proxied
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

NEW = ".tuchanka-new"
RELOAD_S = 120.0


class Renewable(StrEnum):
    """What can be made anew."""

    PASSWORDS = "passwords"
    CERTIFICATES = "certificates"
    AUTHORITY = "authority"
    KEYS = "keys"


def _locate_debtors(what: Renewable) -> Marks:
    """Return the record of the machines that lack the renewed secrets of this kind."""
    return Marks(f"secrets/owed-{what}")


def _select_debtors(deployment: Deployment, what: Renewable, names: Collection[str]) -> list[str]:
    debtors = _locate_debtors(what).read(deployment.path)
    return [name for name in names if name in debtors]


def _add_debtors(deployment: Deployment, what: Renewable, names: Collection[str]) -> None:
    """Record that the named machines lack the renewed secrets of this kind."""
    if what is Renewable.PASSWORDS:  # a proxy owes them for each instance, since it may serve several clusters
        topology = deployment.topology
        names = [*names, *(f"{name}.{proxied.name}" for name in names for proxied in list_proxied(topology, name))]
    for name in names:
        _locate_debtors(what).add(deployment.path, name)


def went_back(deployment: Deployment, machine: str) -> None:
    """Record that a machine was rolled back, and so may lack each kind of secret that was ever renewed."""
    for what in Renewable:
        if _locate_debtors(what).was_used(deployment.path):
            _add_debtors(deployment, what, [machine])


def mark_all(deployment: Deployment, what: Renewable) -> None:
    """Record that every existing machine lacks the new passwords, certificates or CAs."""
    names = [machine.name for machine in deployment.topology.machines if deployment.made(machine.name)]
    _add_debtors(deployment, what, names)


def renew(deployment: Deployment, what: Renewable) -> None:
    """Generate new passwords or discard the certificates, and record that all machines need the new ones."""
    mark_all(deployment, what)
    if what is Renewable.CERTIFICATES:
        forget_certificates(deployment.folder, [machine.name for machine in deployment.topology.machines])
        forget_role_certificates(deployment.folder)
    else:
        of_stacks = (name for cluster in deployment.topology.clusters for name in cluster.traits.secrets)
        of_proxies = [proxy.SECRET] if proxy.ProxyService().used(deployment.topology) else []
        ensure_secrets(deployment.folder, (), anew=(*OF_ALL, heartbeat.PASSWORD, *of_stacks, *of_proxies))


async def begin_passwords(deployment: Deployment, clusters: Collection[Cluster]) -> None:
    """Generate new passwords, and set only the heartbeat client's at once, so that it can watch the rotation."""
    renew(deployment, Renewable.PASSWORDS)
    for cluster in clusters:
        for instance in cluster.instances:
            await set_heartbeat_password(deployment, instance, await find_primary_node(deployment, cluster, instance))


async def catch_up(
    deployment: Deployment, cluster: Cluster, progress: Progress, wake: Collection[str] = ()
) -> list[TuchankaError]:
    """Install the rotated secrets that the cluster's machines lack, and return the errors, as of lost machines.

    Each is shown as a failed step. The machines in ``wake`` are powered on first. A cluster that lacks a primary
    gets nothing yet, and no node gets new passwords until every running node can take them.
    """
    nodes = _select_debtors(deployment, Renewable.PASSWORDS, [node.name for node in cluster.nodes])
    certified = _select_debtors(deployment, Renewable.CERTIFICATES, needed_by(deployment.topology, [cluster]))
    trusting = _select_debtors(deployment, Renewable.AUTHORITY, needed_by(deployment.topology, [cluster]))
    if not (nodes or certified or trusting):
        return await _catch_up_proxies(deployment, cluster.instances, wake)
    state = await stack_of(cluster).observe(deployment, cluster)
    primaries = {instance.name: primary for instance in state.instances if (primary := instance.primary)}
    if len(primaries) < len(cluster.instances):
        what = "gave no answer about its primary" if state.is_undetermined else "has no primary"
        return [DeploymentError(what, where=cluster.name)]
    asleep = {*nodes, *certified, *trusting}.intersection(wake)
    await together(*(make_ready(deployment.machine(name)) for name in asleep))
    _, failed = await apart(*(_certify(deployment, name, progress) for name in certified))
    if trusting:
        failed += (await apart(_trust(deployment, cluster, trusting, progress)))[1]
    # A running node that keeps the old key while the others load the new key is cut off from them.
    members = {node.name for node in state.nodes if node.online or node.stack_running} & {*nodes}
    staged, silent = await apart(*(_stage_passwords(deployment, name, progress) for name in nodes))
    if not members <= {*staged}:
        return [*failed, *silent]
    given, refused = await apart(*(_switch_passwords(deployment, name) for name in staged))
    silent += refused
    if given and members <= {*given}:
        with progress.step("passwords", cluster.name):
            for instance in cluster.instances:
                await set_passwords(deployment, instance, primaries[instance.name])
                silent += await _catch_up_proxies(deployment, [instance], wake)
            await configuration_of(cluster).take_secrets(deployment, cluster)
        for name in given:
            _locate_debtors(Renewable.PASSWORDS).discard(deployment.path, name)
    elif not nodes:
        silent += await _catch_up_proxies(deployment, cluster.instances, wake)
    return [*failed, *silent]


async def _catch_up_proxies(
    deployment: Deployment, instances: Collection[Instance], wake: Collection[str]
) -> list[TuchankaError]:
    """Give the proxies the passwords that their roles have now, and return the failures. No session ends."""

    async def give(name: str, instance: Instance) -> None:
        mark, machine = f"{name}.{instance.name}", deployment.machine(name)
        if _select_debtors(deployment, Renewable.PASSWORDS, [mark]):
            if name in wake:
                await make_ready(machine)
            await _replace(machine, proxy.render_password_files(instance, deployment.secrets().services))
            await machine.run(["sh", "-ec", proxy.RELOAD_PGBOUNCER], timeout=RELOAD_S)
            _locate_debtors(Renewable.PASSWORDS).discard(deployment.path, mark)

    gifts = (give(name, instance) for instance in instances if instance.proxy for name in instance.proxy.machines)
    return [*(await apart(*gifts))[1]]


async def complete(deployment: Deployment, cluster: Cluster, progress: Progress, wake: Collection[str] = ()) -> None:
    """Install the rotated secrets that the cluster's machines lack, powering on ``wake``; raise the first error."""
    for failure in await catch_up(deployment, cluster, progress, wake):
        raise failure


async def _certify(deployment: Deployment, name: str, progress: Progress) -> None:
    """Install and activate a machine's new certificate, if it needs one, and record that it is up to date."""
    topology = deployment.topology
    if name in registry.certified(topology):
        with progress.step("certify", name):
            machine = deployment.machine(name)
            await _replace(machine, certificate_files(deployment.folder, topology, topology.machine(name)))
            await machine.run(["sh", "-ec", registry.recertify(topology, name)], timeout=RELOAD_S)
    _locate_debtors(Renewable.CERTIFICATES).discard(deployment.path, name)


async def _trust(deployment: Deployment, cluster: Cluster, names: Collection[str], progress: Progress) -> None:
    """Install and activate the current CA certificates on the named machines, and then in the cluster's stack."""
    topology = deployment.topology

    async def give(machine: Node) -> None:
        if needs_authority(topology, machine.name):
            await _replace(machine, authority_files(deployment.folder, topology))
        for instance in (instance for instance in cluster.instances if machine.name in instance.nodes):
            await renew_trust(deployment, machine, instance)
        await _certify(deployment, machine.name, Silent())
        if list_proxied(topology, machine.name):
            await machine.run(["sh", "-ec", proxy.RELOAD], timeout=RELOAD_S)

    with progress.step("trust", cluster.name):
        for failure in (await apart(*(give(deployment.machine(name)) for name in names)))[1]:
            raise failure
        await configuration_of(cluster).take_authority(deployment, cluster)
    for name in names:
        _locate_debtors(Renewable.AUTHORITY).discard(deployment.path, name)


async def _stage_passwords(deployment: Deployment, node: str, progress: Progress) -> str:
    with progress.step("passwords", node):
        await _stage(deployment.machine(node), password_files(deployment, node))
    return node


async def _switch_passwords(deployment: Deployment, node: str) -> str:
    await _switch(deployment.machine(node), password_files(deployment, node))
    return node


async def before_setup(deployment: Deployment, cluster: Cluster) -> None:
    """Before a cluster's instances are created, give the current passwords to nodes that lack them."""
    for name in _select_debtors(deployment, Renewable.PASSWORDS, [node.name for node in cluster.nodes]):
        await make_ready(deployment.machine(name))
        await _replace(deployment.machine(name), password_files(deployment, name))


async def _replace(machine: Node, files: Mapping[str, File]) -> None:
    """Replace several files on a machine durably, and with one command."""
    await _stage(machine, files)
    await _switch(machine, files)


async def _stage(machine: Node, files: Mapping[str, File]) -> None:
    """Put each new file beside the file that it is to replace."""
    await machine.put({path + NEW: file for path, file in files.items()})


async def _switch(machine: Node, paths: Collection[str]) -> None:
    """Rename the files that ``_stage`` has put to these paths, and flush their directories."""
    script = f'for file; do mv -T "$file{NEW}" "$file"; done; for file; do sync "${{file%/*}}"; done'
    await machine.run(["sh", "-ec", script, "replace", *paths])
