"""Creates and removes the data directories of copies. A removed directory is renamed, never deleted."""

from collections.abc import Iterable

from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting import kept
from tuchanka.node.data_directory import CONTROL_BYTES, CONTROL_FILE, decode_control
from tuchanka.node.postgres import data_files, pg_ctl, storage
from tuchanka.node.postgres.base_backup import base_backup
from tuchanka.node.postgres.work_state import Note
from tuchanka.node.postgres.work_unit import stop_work, wait_for_work
from tuchanka.postgres.checkpoint import checkpoint
from tuchanka.stacks.common.instance import IS_EMPTY, refuse_data, refuse_files
from tuchanka.topology.instance import Instance

# A bare server has no pg_controldata.
READ_CONTROL = f'! {IS_EMPTY} || exit 0; echo; od -An -v -tx1 -N{CONTROL_BYTES} "$1/{CONTROL_FILE}" || true'


async def read_system_identifier(machine: Node, paths: InstancePaths) -> str:
    """Return the system identifier of a node's data directory; empty if the directory is empty."""
    head = (await machine.run(["sh", "-c", READ_CONTROL, "system", paths.data])).stdout
    return head and str(decode_control(bytes.fromhex(head)).system or "none")


async def refuse_foreign_data(deployment: Deployment, instance: Instance, node: str, others: tuple[str, ...]) -> None:
    """Refuse to copy an instance onto a node that has other data than the instance on the nodes ``others``."""
    machine, paths = deployment.machine(node), instance.paths
    await storage.check_layout(machine, paths)
    there = await read_system_identifier(machine, paths)
    if paths.wal and not there and (await machine.run(["test", "-e", paths.copying], check=False)).status:
        await refuse_files(machine, paths.wal)
    if there and there not in await together(
        *(read_system_identifier(deployment.machine(name), instance.paths) for name in others)
    ):
        what = f"{instance.paths.data} has other data than {instance.name}'s"
        hint = "move that directory away if its data is not needed"
        raise DeploymentError(what, where=node, hint=hint, code="foreign-data")


async def refuse_occupied_directories(deployment: Deployment, instance: Instance, nodes: Iterable[str]) -> None:
    """Refuse to create an instance in directories that are not empty, unless an earlier ``apply`` filled them."""
    if instance.data_from:
        what = "data_from is valid only while its cluster is created"
        raise DeploymentError(what, where=instance.name, hint="put the instance into a new cluster")
    is_begun = changes.read_note(deployment.path, "instance", instance.name)
    filled = changes.read_note(deployment.path, "directory", instance.name)
    if not is_begun or filled not in {"", instance.paths.data}:
        await together(*(refuse_data(deployment.machine(node), instance.paths) for node in nodes))


async def clear_directories(deployment: Deployment, instance: Instance, change: int) -> None:
    """Empty the directories of a new instance, and record that their content is incomplete from now on.

    Foreign files are refused. An earlier attempt's data is not deleted, but renamed with the number of this
    ``change``.
    """
    await refuse_occupied_directories(deployment, instance, instance.nodes)
    for machine in map(deployment.machine, instance.nodes):
        await pg_ctl.stop(machine, instance.paths, check=False)
        await set_data_aside(machine, instance.paths, change)
    changes.record_note(deployment.path, "directory", instance.name, instance.paths.data)
    changes.record_note(deployment.path, "instance", instance.name, changes.BEGUN)


async def fetch_copy(deployment: Deployment, instance: Instance, node: str, primary: str, note: Note) -> None:
    """Copy an instance to a node, unless the node has a copy. The nodes must already trust each other."""
    machine = deployment.machine(node)
    await wait_for_work(machine, instance.paths, note)
    await refuse_foreign_data(deployment, instance, node, (primary,))
    if not await read_system_identifier(machine, instance.paths):
        await checkpoint(deployment.machine(primary), instance.paths, instance.port)
        address = str(deployment.topology.machine(primary).address)
        await base_backup(machine, instance.paths, address, instance.port, note=note)


async def set_data_aside(machine: Node, paths: InstancePaths, change: int) -> None:
    """Rename a data directory, if it has data, to ``DATA.kept-CHANGE``; refuse that while a server runs in it."""
    if await pg_ctl.port(machine, paths) is not None:
        hint = "stop that server, and run apply again"
        raise DeploymentError(f"a server still runs on {paths.data}", where=machine.name, hint=hint)
    await stop_work(machine, paths)
    if await read_system_identifier(machine, paths):
        await kept.record_directories(machine, paths)
        await data_files.set_aside(machine, paths, change)
