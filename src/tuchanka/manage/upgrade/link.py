"""Upgrades an instance to a newer major version where it is: pg_upgrade --link on its primary's node.

In order: the new version is checked against the running server; the cluster goes into maintenance and the servers are
stopped, the primary first, so that each standby has all of it; the primary's data is linked and served again; the
standbys are copied anew from it, while their old data stays beside; the stack learns the new paths (``new_version``).
The journal names the node and both versions. Each step finds out on the nodes whether it is still needed.
"""

from dataclasses import dataclass, replace

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, InputError
from tuchanka.base.sizes import size
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.health import list_problems
from tuchanka.cluster.state_store.journal import Link, UpgradeEntry, read_entry, write_entry
from tuchanka.machines.base import Node
from tuchanka.machines.systems import system_of
from tuchanka.manage.upgrade import new_version
from tuchanka.manage.upgrade.by_hand import take_system_settings
from tuchanka.manage.upgrade.maintenance import reconfigurer_of, set_maintenance
from tuchanka.node.postgres import pg_ctl, storage
from tuchanka.node.postgres.base_backup import base_backup
from tuchanka.node.postgres.copy_space import ask_position, estimate_wal
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.work_unit import find_work, wait_for_work
from tuchanka.postgres import pg_upgrade
from tuchanka.postgres.dependencies import find_lacking, list_for_version, read_inventory, refuse_lacking
from tuchanka.postgres.effective import boolean
from tuchanka.stacks.common.instance import initdb, refuse_data
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

# Arguments: the data directory, and where a broken copy may be. Prints the available bytes, then those of the data.
ROOM = """\
free=$(df --block-size=1 --output=avail "$0" | tail -n 1)
echo $((free + $(du --summarize --total --block-size=1 "$1" 2> /dev/null | tail -n 1 | cut -f 1)))
du --summarize --block-size=1 "$0" | cut -f 1
"""


@dataclass(frozen=True, slots=True)
class Upgrade:
    """An instance of the ``cluster`` with its ``old`` and its ``new`` major version; ``node`` converts the data.

    ``begun``: an earlier command has begun the upgrade.
    """

    cluster: Cluster
    old: Instance
    new: Instance
    node: str
    begun: bool = False


async def plan(deployment: Deployment, cluster: Cluster, instance: Instance, to: int) -> Upgrade:
    """Return the upgrade that was begun, or else check that a new upgrade is possible. Nothing is changed.

    Raises:
        InputError: there is no way from this version to that one.
        DeploymentError: the cluster isn't healthy, a node hasn't the new version, or a standby no room for it.
    """
    new = replace(instance, postgresql=to)
    if begun := read_entry(deployment.path, UpgradeEntry(instance.name)).link:
        if begun.new != to:
            what = f"an upgrade to {begun.new} is in progress"
            raise InputError(what, where=instance.name, hint="complete that upgrade first", code="move-in-progress")
        return Upgrade(cluster, replace(instance, postgresql=begun.old), new, begun.node, begun=True)
    if instance.inherited and boolean(instance.inherited.settings.get("archive_mode", "off")) != "off":
        what = "the new version's WAL files would have the same names in the single server's own archive"
        raise DeploymentError(what, where=instance.name, hint="first replace that archiving with [archive]")
    if to <= instance.postgresql:
        raise InputError(
            f"already runs PostgreSQL {instance.postgresql}", where=instance.name, hint="name a newer major version"
        )
    new_version.refuse_shared_directories(deployment.topology, new)
    programs = new.paths.programs
    for node in instance.nodes:
        if (await deployment.machine(node).run(["test", "-x", f"{programs}/pg_upgrade"], check=False)).status != 0:
            package = system_of(deployment.topology).packages.server.format(to)
            hint = "a lab's machines have only the versions in its topology, and Debian's default version"
            hint = f"install {package} there" if deployment.topology.environment.has_mirror else hint
            raise DeploymentError(f"has no PostgreSQL {to}", where=node, hint=hint, code="no-postgresql")
        if not deployment.topology.environment.owns_machines:  # a lab has such data only from a killed upgrade
            await refuse_data(deployment.machine(node), new.paths)
    reconfigurer_of(cluster)
    state = await stack_of(cluster).observe(deployment, cluster)
    primary = state.instance(instance.name).primary
    problems = list_problems(state, cluster)
    if problems or primary is None:
        why = problems[0].text if problems else "it has no primary"
        hint = "run 'tuchanka status' for details"
        raise DeploymentError(f"is not healthy: {why}", where=cluster.name, hint=hint, code="unhealthy")
    for node in instance.nodes:
        if node != primary:
            await _check_space(deployment.machine(node), deployment.machine(primary), instance, to)
    await check_dependencies(deployment, instance, primary, to)
    return Upgrade(cluster, instance, new, primary)


async def check_dependencies(deployment: Deployment, instance: Instance, primary: str, to: int) -> None:
    """Refuse an upgrade if the new version lacks an extension, a library or a text search file on any node."""
    inventory = await read_inventory(deployment.machine(primary), instance)
    if inventory.unknown:
        what = f"the dependencies of {instance.name} are unknown: {inventory.unknown}"
        raise DeploymentError(what, where=primary, hint="check that postgres can connect to every database")
    new, wanted = replace(instance, postgresql=to), list_for_version(inventory, to)
    for node in instance.nodes:
        refuse_lacking(node, await find_lacking(deployment.machine(node), new, wanted))


async def _check_space(standby: Node, primary: Node, instance: Instance, to: int) -> None:
    """Refuse a standby whose disk can't hold the new version's copy, and the WAL that arrives during that copy."""
    argv = ["sh", "-c", ROOM, instance.paths.data, replace(instance, postgresql=to).paths.copying]
    free, data = map(int, (await run_long(standby, argv, what="the check of the disk space")).stdout.split())
    wal = 0 if instance.paths.wal else await estimate_wal(data, lambda: ask_position(primary, instance.port))
    if free < data + wal:
        what = f"the new version's copy needs {size(data + wal - free)} more disk space"
        what += f", including about {size(wal)} of WAL that arrives meanwhile" if wal else ""
        raise DeploymentError(what, where=standby.name, hint="free disk space", code="no-space")


async def check(deployment: Deployment, upgrade: Upgrade, progress: Progress) -> None:
    """Have pg_upgrade check the running server against a new data directory, or undo that and raise its refusal."""
    old, new = upgrade.old, upgrade.new
    machine = deployment.machine(upgrade.node)
    with progress.step("check", upgrade.node):
        await pg_upgrade.check_release(machine, old.paths, old.port, new.paths)
        await pg_upgrade.make_work_folder(machine, new.paths)
        # The other files name the old version until the new version is adopted.
        topology = new_version.with_instance(deployment.topology, new)
        await new_version.put_files(deployment, upgrade.cluster, topology, below=new.paths.config)
        try:
            await _make_empty(deployment, machine, old, new)
            await pg_upgrade.check(machine, old.paths, new.paths)
        except BaseException:
            await take_back(deployment, upgrade)
            raise


async def begin(deployment: Deployment, upgrade: Upgrade, progress: Progress) -> None:
    """Record that the data is about to be converted, and put the cluster into maintenance mode."""
    _record_link(deployment, upgrade.old, Link(upgrade.node, upgrade.old.postgresql, upgrade.new.postgresql))
    with progress.step("maintenance", upgrade.cluster.name) as note:
        await set_maintenance(deployment, upgrade.cluster, "on", note)


async def convert_data(deployment: Deployment, upgrade: Upgrade, progress: Progress) -> None:
    """Stop the old servers and run pg_upgrade, unless an earlier command has linked the data.

    Raises:
        DeploymentError: pg_upgrade failed; the old version serves again.
    """
    old, new = upgrade.old, upgrade.new
    machine = deployment.machine(upgrade.node)
    if await find_work(machine, new.paths):
        with progress.step("pg_upgrade", upgrade.node) as note:
            await wait_for_work(machine, new.paths, note)
    if await pg_upgrade.linked(machine, new.paths):
        return
    with progress.step("stop", old.name):
        await _stop(machine, old)
        await together(*(_stop(deployment.machine(name), old) for name in old.nodes if name != upgrade.node))
    with progress.step("pg_upgrade", upgrade.node) as note:
        try:
            if upgrade.begun:
                await _make_empty(deployment, machine, old, new)
            await pg_upgrade.link(machine, old.paths, new.paths, note)
        except DeploymentError, DeadlineExceeded:
            if await pg_upgrade.linked(machine, new.paths):
                raise
            await take_back(deployment, upgrade)
            await together(*(_start(deployment.machine(name), old) for name in old.nodes))
            await set_maintenance(deployment, upgrade.cluster, "off", lambda _: None)
            raise


async def start_primary(deployment: Deployment, upgrade: Upgrade, progress: Progress) -> None:
    """Start the new version on the converted data."""
    with progress.step("start", upgrade.node):
        await _start(deployment.machine(upgrade.node), upgrade.new)


async def copy_standbys(deployment: Deployment, upgrade: Upgrade, progress: Progress) -> None:
    """Copy the new version's standbys, while the primary updates its extensions and gathers statistics."""
    standbys = [deployment.machine(name) for name in upgrade.new.nodes if name != upgrade.node]
    copies = (_copy(deployment, standby, upgrade.new, upgrade.node, progress) for standby in standbys)
    await together(_analyze(deployment.machine(upgrade.node), upgrade.new, progress), *copies)


async def adopt_servers(deployment: Deployment, upgrade: Upgrade, progress: Progress) -> None:
    """Make the stack manage the new version's servers, and end the maintenance mode."""
    with progress.step("adopt", upgrade.cluster.name) as note:
        await new_version.adopt(deployment, upgrade.cluster, upgrade.new, note)


async def _make_empty(deployment: Deployment, machine: Node, old: Instance, new: Instance) -> None:
    """Make the data directory that pg_upgrade fills, whatever an earlier try has left there."""
    await pg_upgrade.take_back(machine, old.paths, new.paths)
    await initdb(machine, new.paths, deployment.topology.locale)
    await take_system_settings(machine, old.paths, new.paths)


async def forget(deployment: Deployment, upgrade: Upgrade) -> None:
    """Remove the new version's data, configuration and pg_upgrade reports that a successful ``check`` has left."""
    await take_back(deployment, upgrade)
    await storage.remove(deployment.machine(upgrade.node), pg_upgrade.work_folder(upgrade.new.paths))


async def take_back(deployment: Deployment, upgrade: Upgrade) -> None:
    """Remove the new version's data and configuration, but keep pg_upgrade's reports; the old data stays usable."""
    old, new = upgrade.old, upgrade.new
    await pg_upgrade.take_back(deployment.machine(upgrade.node), old.paths, new.paths)
    await together(*(storage.remove_config(deployment.machine(name), new.paths) for name in new.nodes))
    _record_link(deployment, old, None)


async def _stop(machine: Node, instance: Instance) -> None:
    if await pg_ctl.port(machine, instance.paths):
        await pg_ctl.stop(machine, instance.paths)


async def _start(machine: Node, instance: Instance) -> None:
    """Start this version of the instance on its own port, unless it runs there; stop it first if on another port."""
    # pg_upgrade's servers have ports of their own.
    if await pg_ctl.port(machine, instance.paths) != instance.port:
        await _stop(machine, instance)
        await pg_ctl.start_to_stay(machine, instance.paths)


async def _copy(deployment: Deployment, machine: Node, new: Instance, source: str, progress: Progress) -> None:
    """Base-backup a standby of the ``new`` version from the node ``source``, unless done, and start it.

    The old version's data stays on the machine until ``clean``.
    """
    with progress.step("base backup", machine.name) as note:
        await wait_for_work(machine, new.paths, note)
        if (await machine.run(["test", "-e", new.paths.data], check=False)).status != 0:
            await new_version.own_folders(machine, new)
            await base_backup(
                machine, new.paths, str(deployment.topology.machine(source).address), new.port, note=note
            )
        await _start(machine, new)


async def _analyze(machine: Node, new: Instance, progress: Progress) -> None:
    """Bring extensions up to date, and gather the statistics that pg_upgrade doesn't bring along."""
    with progress.step("extensions", machine.name):
        await pg_upgrade.update_extensions(machine, new.paths, new.port)
    with progress.step("statistics", machine.name):
        for command in pg_upgrade.analyze(new.paths, new.port):
            await run_long(machine, command, user="postgres", port=new.port, what="ANALYZE")


async def clean(deployment: Deployment, upgrade: Upgrade, progress: Progress) -> None:
    """Remove the old version's data and configuration, and what pg_upgrade has left."""
    old, new = upgrade.old, upgrade.new
    with progress.step("clean", old.name):
        gone = (*old.paths.storage, pg_upgrade.work_folder(new.paths))
        await together(*(storage.remove(deployment.machine(name), *gone) for name in old.nodes))
        await together(*(storage.remove_config(deployment.machine(name), old.paths) for name in old.nodes))


def is_begun(deployment: Deployment, instance: Instance) -> bool:
    """Say whether the instance's data may be partly converted."""
    return read_entry(deployment.path, UpgradeEntry(instance.name)).link is not None


def _record_link(deployment: Deployment, instance: Instance, link: Link | None) -> None:
    """Record in the journal that ``pg_upgrade --link`` is about to convert an instance's data; None clears that."""
    entry = read_entry(deployment.path, UpgradeEntry(instance.name))
    write_entry(deployment.path, replace(entry, link=link, trial_version=None))
