"""pg_basebackup: copies a primary's data to a standby, with its tablespaces."""

from tuchanka.instance_paths import PGPASS, InstancePaths
from tuchanka.machines.base import Runner
from tuchanka.postgres.data_files import handle
from tuchanka.postgres.long_work import run_long
from tuchanka.postgres.replicator import tablespaces, tls_options


async def base_backup(
    machine: Runner, paths: InstancePaths, primary: str, port: int, *, user: str = "replicator"
) -> None:
    """Copy the data of the primary at this address, whole or not at all; the old data is put aside.

    The folders that it needs are made, also on a disk that is new. Where there is an ``.old`` already, an earlier
    copy has not come to anything: that one goes, the oldest stays.

    Raises:
        CommandFailed, DeadlineExceeded: it came to nothing; the machine's data is as it was.
    """
    tls = await tls_options(machine, paths)
    source = f"host={primary} port={port} user={user} passfile={PGPASS}{tls}"
    locations = await tablespaces(machine, primary, port, user=user, tls=tls)
    wal = await handle(machine, paths, "prepare", locations)
    command = [f"{paths.programs}/pg_basebackup", "-d", source, "-D", paths.copying]
    # It would have the disk write one file after another; afterwards all are written at once.
    command += ["--wal-method=stream", "--checkpoint=fast", "--no-password", "--no-sync"]
    command += [f"--waldir={wal}"] if wal else []
    copying = paths.copying.rpartition("/")[2]
    command += [f"--tablespace-mapping={_quoted(one)}={_quoted(f'{one}/{copying}')}" for one in locations]
    await run_long(machine, command, user="postgres", what="the base backup")
    # A server that is started by hand is a standby, never a second primary.
    await machine.run(["touch", f"{paths.copying}/standby.signal"], user="postgres")
    await handle(machine, paths, "take-place")


def _quoted(folder: str) -> str:
    return folder.replace("=", r"\=")
