"""A temporary server beside an instance, as that instance was at an earlier time: to look at, and to copy rows from.

The server has its own directory, configuration and port, archives nothing, is no part of the cluster, and ends with
its machine; its files stay until they are discarded. ``apart`` isolates it from everything else.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, Protocol

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import File
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.archive import apart
from tuchanka.node.archive.recovery import remember_command, restore_backup, resume_restore
from tuchanka.node.archive.restore import RESERVE_BYTES, Recovered, Recovery, list_options
from tuchanka.node.archive.target import RecoveryPoint
from tuchanka.node.postgres import pg_ctl, storage
from tuchanka.node.postgres.long_work import run_long, wait_for_servers
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.work_state import Note
from tuchanka.node.postgres.work_unit import Command, stop_work

ASIDE_HBA = """\
local   all   all                 peer
host    all   all   {subnet}   scram-sha-256
"""


class AsideHost(Runner, Protocol):
    """The machine where it runs."""

    async def put(self, files: Mapping[str, File]) -> None:
        """Write the files."""


@dataclass(frozen=True, slots=True)
class Aside:
    """Which server, and where. The ``kind`` keeps a test restore apart from an administrator's server."""

    instance: str
    postgresql: int
    node: str
    port: int
    directories: Mapping[str, str] = field(default_factory=dict, hash=False)
    kind: Literal["aside", "check"] = "aside"

    @property
    def original(self) -> InstancePaths:
        """The instance's folders, of which ``directories`` has those that the topology names."""
        return InstancePaths(self.postgresql, self.instance, found=self.directories)

    @property
    def paths(self) -> InstancePaths:
        """Its own folders."""
        return self.original.beside(f".{self.kind}")

    @property
    def unit(self) -> str:
        """Its unit of systemd."""
        return f"postgres-{self.instance}-{self.kind}"

    @property
    def making(self) -> str:
        """The file that is there until it serves."""
        return f"{self.paths.data}.making"


async def check_aside(machine: Runner, aside: Aside, size: int) -> None:
    """Refuse what can't be: there is one already, the port is taken, or there is no room for ``size`` bytes.

    Raises:
        DeploymentError: which of them.
    """
    data = aside.paths.data
    disk = data.rpartition("/")[0]
    # What a killed run has left is no server.
    there = f"[ -e {aside.making} ] || ls -d {data}"
    # If the server had already started, its port does not count as taken either.
    ours = f'[ -e {aside.making} ] && [ "$(sed -n 4p {data}/postmaster.pid 2>/dev/null)" = {aside.port} ]'
    taken = f"{ours} || ss -Hltn 'sport = :{aside.port}'"
    # Nor does it take up room: the next run continues with it, or deletes it.
    leftovers = f"du -sbc {data} {data}.tablespaces 2>/dev/null | tail -n 1 | cut -f1"
    script = f"{there}; echo @@; {taken}; echo @@; df -B1 --output=avail {disk} | tail -n 1; {leftovers}"
    done = await run_long(machine, ["sh", "-c", script], what="the check of the disk space", check=False)
    found, port, free = (part.strip() for part in done.stdout.split("@@"))
    if found:
        what = f"{aside.instance} already has a temporary server on this node"
        hint = f"run 'tuchanka archive discard {aside.instance} {aside.node}' to remove that server"
        raise DeploymentError(what, where=aside.node, hint=hint, code="temporary-server-exists")
    if port:
        raise DeploymentError(f"the port {aside.port} is taken", where=aside.node, hint="choose another port")
    available = sum(map(int, free.split()))
    if available < size + RESERVE_BYTES:
        what = f"the backup needs {size >> 20} MiB, but only {available >> 20} MiB are free"
        raise DeploymentError(what, where=aside.node, hint="free disk space", code="no-space")


async def make_aside(
    machine: AsideHost, aside: Aside, point: RecoveryPoint, subnet: str, note: Note, archive_path: str = ""
) -> Recovered:
    """Recover the server to the point, and start it; ``archive_path`` names another deployment's archive.

    An interrupted call with the same point is continued; what any other call has left is deleted first.

    Raises:
        DeploymentError: the archive can't be read, or the recovery has not ended at the point.
        CommandFailed, DeadlineExceeded: the restore failed; it can be repeated.
    """
    paths, original, options = aside.paths, aside.original, list_options(point)
    fetching = ["env", f"PGBACKREST_REPO1_PATH={archive_path}"] if archive_path else []
    if not await _resume_aside(machine, aside, options, note):
        await discard_aside(machine, aside)
        await storage.make_parents(machine, paths)
        await machine.run(["touch", aside.making], user="postgres")
        await storage.run_as_root(machine, "give", (paths.config,))
        note(f"copying the backup {point.backup.label}")
        move = Command(["mv", "-T", f"{paths.data}/postgresql.auto.conf", apart.altered(paths)])
        finish, total = (move, remember_command(paths, options)), point.backup.size
        await restore_backup(
            machine, original, options, note, total_bytes=total, afterwards=finish, aside=paths, prefix=fetching
        )
    await machine.put(
        {
            f"{paths.config}/postgresql.conf": _file(apart.conf(original, paths, aside.port)),
            f"{paths.config}/pg_hba.conf": _file(ASIDE_HBA.format(subnet=subnet)),
        }
    )
    recovery = Recovery(machine, paths, original.instance, aside.port, point, f"{paths.data}/server.log", note)
    async with recovery.resumable():
        later = await recovery.replay_with_tablespaces(
            lambda known: Command([*fetching, *apart.replay(paths, known)], user=None)
        )
        recovered = await recovery.verify()
    await psql(machine, aside.port, apart.CUT_OFF)
    await pg_ctl.stop(machine, paths)
    await machine.run(apart.lead_home(paths, later), user="postgres")
    await _serve(machine, aside)
    await storage.remove(machine, aside.making)
    return recovered


async def _resume_aside(machine: Runner, aside: Aside, options: Sequence[str], note: Note) -> bool:
    """Say whether the replay can go on; not with another port, nor with tablespaces that only the replay knew."""
    if not await resume_restore(machine, aside.paths, options, note):
        return False
    later = await machine.run(["test", "-e", f"{aside.paths.data}.tablespaces/later-1"], check=False)
    return later.status != 0 and await pg_ctl.port(machine, aside.paths) in {None, aside.port}


def _file(text: str) -> File:
    return File(text, mode=0o640, owner="postgres", group="postgres")


async def _serve(machine: Runner, aside: Aside) -> None:
    """Start it as a unit of its own: it outlives the command, and ends with its machine."""
    paths = aside.paths
    start = [f"{paths.programs}/pg_ctl", "start", "-D", paths.config, *pg_ctl.WAIT, "-l", f"{paths.data}/server.log"]
    properties = {"Type": "forking", "TimeoutStartSec": "infinity", **apart.unit_properties(paths)}
    command = ["systemd-run", "--quiet", f"--unit={aside.unit}", "--uid=postgres", "--gid=postgres", "--collect"]
    command += [f"--property={name}={value}" for name, value in properties.items()]
    await wait_for_servers(machine, [*command, "--", *start], [paths.data], what=f"the start of {paths.instance}")


async def discard_aside(machine: Runner, aside: Aside) -> bool:
    """Stop the server and delete its files; say whether there was one. Safe to repeat."""
    paths = aside.paths
    there = (await machine.run(["test", "-e", paths.data], check=False)).status == 0
    stop = ["systemctl", "stop", f"{aside.unit}.service"]
    await wait_for_servers(machine, stop, [paths.data], what=f"the stop of {paths.instance}", check=False)
    if there:
        # Of a run that was killed: its copy, or the server that replayed.
        await stop_work(machine, paths)
        await pg_ctl.stop(machine, paths, check=False)
    await storage.remove_config(machine, paths)
    await storage.remove(machine, paths.data, f"{paths.data}.tablespaces", aside.making)
    return there
