"""The copy of a delayed replica, which reads only the archive. It is never rewound, since that ends its delay."""

import time

from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.node.archive import recovery
from tuchanka.node.postgres.work_state import Note
from tuchanka.node.replica.remote import query_server
from tuchanka.node.replica.rules import choose_delayed_backup
from tuchanka.node.replica.server import stop_server
from tuchanka.node.restore.node_state import KeptInstance


async def rebuild_copy(machine: Runner, kept: KeptInstance, delay_s: int, note: Note) -> None:
    """Replace the data with a backup that is older than the delay, if the archive has such a backup."""
    found, way = await recovery.read_sound_backups(machine, kept.name)
    backup, paths = choose_delayed_backup(found.backups, way, time.time() - delay_s), kept.paths
    if backup is None:
        hint = f"run 'tuchanka archive backup {kept.name}'"
        raise DeploymentError(f"{kept.name} has no backup yet", where=machine.name, hint=hint, code="not-yet")
    note(f"restore the backup {backup.label}")
    await stop_server(machine, kept)
    await recovery.restore_standby(machine, paths, backup, way.timeline, note)


async def show_position(machine: Runner, kept: KeptInstance, replayed: str) -> None:
    """Report the ``replayed`` LSN to the cluster's nodes, as the application_name of a short session on each.

    The nodes cannot log in here to ask: after a rotation, this delayed replica still has the old password.
    """
    query = f"set application_name = '{replayed}'; select pg_sleep(5)"
    await together(*(query_server(machine, kept, address, query) for address in kept.others.values()))
