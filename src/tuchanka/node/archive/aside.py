"""A temporary server beside an instance, as that instance was at an earlier time: to look at, and to copy rows from.

The server has its own directory, configuration and port, archives nothing, is no part of the cluster, and ends with
its machine; its files stay until they are discarded. ``apart`` isolates it from everything else.
"""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Literal, Protocol, get_args

from tuchanka.base.errors import CommandFailed, DeploymentError
from tuchanka.base.files import File
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.archive import apart
from tuchanka.node.archive.attempts import try_backups
from tuchanka.node.archive.isolated import IsolatedCopy, select_known_settings
from tuchanka.node.archive.recovery import resume_restore
from tuchanka.node.archive.restore import RESERVE_BYTES, Recovered, list_options
from tuchanka.node.archive.seal import seal_copy
from tuchanka.node.archive.target import RecoveryPoint
from tuchanka.node.postgres import data_files, pg_ctl, storage
from tuchanka.node.postgres.long_work import run_long, wait_for_servers
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.work_state import Note
from tuchanka.node.postgres.work_unit import stop_work

Kind = Literal["aside", "check", "recovered"]
KINDS: tuple[Kind, ...] = get_args(Kind)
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
    """Which server, and where. The ``kind`` tells an administrator's server from a test restore or a successor."""

    instance: str
    postgresql: int
    node: str
    port: int
    directories: Mapping[str, str] = field(default_factory=dict, hash=False)
    kind: Kind = "aside"

    @property
    def original(self) -> InstancePaths:
        """The paths of the live instance, beside which the temporary server is made."""
        return InstancePaths(self.postgresql, self.instance, found=self.directories)

    @property
    def paths(self) -> InstancePaths:
        """The temporary server's directories, which are beside those of the instance."""
        return self.original.beside(f".{self.kind}")

    def locate_for_version(self, version: int) -> InstancePaths:
        """Return the temporary server's paths with the programs of a major version; 0 means the instance's."""
        paths = self.paths
        if version in {0, paths.version}:
            return paths
        return InstancePaths(version, paths.instance, found={"data": paths.data, "config": paths.config})

    @property
    def unit(self) -> str:
        """The name of the temporary server's systemd unit."""
        return f"postgres-{self.instance}-{self.kind}"

    @property
    def making(self) -> str:
        """The path of the file that exists while the temporary server is being made, and has its major version."""
        return f"{self.paths.data}.making"


async def check_aside(machine: Runner, aside: Aside, size: int) -> None:
    """Raise ``DeploymentError`` if a temporary server exists, its port is taken, or ``size`` bytes are not free."""
    data = aside.paths.data
    disk = f'"$(path={data}; until [ -e "$path" ]; do path=$(dirname "$path"); done; echo "$path")"'
    # What a killed run has left is no server.
    find_existing = f"[ -e {aside.making} ] || ls -d {data}"
    # If the server had already started, its port does not count as taken either.
    ours = f'[ -e {aside.making} ] && [ "$(sed -n 4p {data}/postmaster.pid 2>/dev/null)" = {aside.port} ]'
    taken = f"{ours} || ss -Hltn 'sport = :{aside.port}'"
    # Nor does it take up room: the next run continues with it, or deletes it.
    leftovers = f"du -sbc {data} {data}.tablespaces 2>/dev/null | tail -n 1 | cut -f1"
    script = f"{find_existing}; echo @@; {taken}; echo @@; df -B1 --output=avail {disk} | tail -n 1; {leftovers}"
    done = await run_long(machine, ["sh", "-c", script], what="the check of the disk space", check=False)
    existing, port, free = (part.strip() for part in done.stdout.split("@@"))
    if existing:
        what = f"{aside.instance} already has a temporary server on this node"
        hint = f"run 'tuchanka archive discard {aside.instance} {aside.node}' to remove that server"
        raise DeploymentError(what, where=aside.node, hint=hint, code="temporary-server-exists")
    if port:
        raise DeploymentError(f"the port {aside.port} is taken", where=aside.node, hint="choose another port")
    available = sum(map(int, free.split()))
    if available < size + RESERVE_BYTES:
        what = f"the backup needs {size >> 20} MiB, but only {available >> 20} MiB are free"
        raise DeploymentError(what, where=aside.node, hint="free disk space", code="no-space")


async def make_aside(machine: AsideHost, aside: Aside, point: RecoveryPoint, subnet: str, note: Note) -> Recovered:
    """Recover a temporary server to ``point``, and start it for clients in ``subnet``. A failure leaves nothing.

    Raises:
        DeploymentError: the archive can't be read, or the recovery has not ended at the point.
        CommandFailed, DeadlineExceeded: the restore failed; it can be repeated.
    """
    subscriptions = ""

    async def cut_off(recovered: Recovered) -> Recovered:
        nonlocal subscriptions
        subscriptions = (await psql(machine, aside.port, apart.CUT_OFF)).stdout
        return recovered

    recovered = await recover_aside(machine, aside, point, subnet, note, cut_off)
    paths = aside.locate_for_version(point.version)
    if not subscriptions.strip():  # otherwise the isolation has changed the data
        await seal_copy(machine, paths, recovered)
    await _serve(machine, aside, paths)
    await storage.remove(machine, aside.making)
    return recovered


async def recover_aside(
    machine: AsideHost,
    aside: Aside,
    point: RecoveryPoint,
    subnet: str,
    note: Note,
    finish: Callable[[Recovered], Awaitable[Recovered]],
) -> Recovered:
    """Restore a temporary copy beside the live instance to ``point``, run ``finish`` on it, and stop it.

    Its pg_hba.conf admits ``subnet``, and ``note`` gets the progress. A killed call is resumed; after a failed
    recovery, the copy is deleted.
    """
    paths, original, settings = aside.locate_for_version(point.version), aside.original, ""
    if paths.version != original.version:
        show = ["sh", "-c", 'cat "$0"/postgresql.base.conf "$0"/postgresql.conf', original.config]
        settings = (await machine.run(show, user="postgres", check=False)).stdout
        settings = await select_known_settings(machine, paths.programs, settings)
    files = {
        f"{paths.config}/postgresql.conf": _file(apart.conf(original, paths, aside.port, settings)),
        f"{paths.config}/pg_hba.conf": _file(ASIDE_HBA.format(subnet=subnet)),
    }

    async def attempt(point: RecoveryPoint) -> Recovered:
        copy = IsolatedCopy(machine, original, paths, point, note)
        if not await _can_resume(copy, aside.port):
            await discard_aside(machine, aside)
            await storage.make_parents(machine, paths)
            await machine.run(["sh", "-c", 'echo "$1" > "$0"', aside.making, str(paths.version)], user="postgres")
            await copy.restore()
        await machine.put(files)
        return await copy.replay(aside.port, finish)

    try:
        return await try_backups(machine, original, point, attempt, note)
    except (DeploymentError, CommandFailed):
        await discard_aside(machine, aside)  # the copy shares the live server's disk
        raise


async def _can_resume(copy: IsolatedCopy, port: int) -> bool:
    """Say whether an interrupted recovery of this copy can continue its WAL replay without a new restore.

    It can't if the backup's restore is incomplete, the server runs on another port, or the replay made tablespaces.
    """
    machine, paths = copy.machine, copy.paths
    if not await resume_restore(machine, paths, list_options(copy.point), copy.note):
        return False
    later = await machine.run(["test", "-e", f"{paths.data}.tablespaces/later-1"], check=False)
    return later.status != 0 and await pg_ctl.port(machine, paths) in {None, port}


def _file(text: str) -> File:
    return File(text, mode=0o640, owner="postgres", group="postgres")


async def _serve(machine: Runner, aside: Aside, paths: InstancePaths) -> None:
    """Start the temporary server as a transient systemd unit, which outlives the command but not a reboot."""
    start = [f"{paths.programs}/pg_ctl", "start", "-D", paths.config, *pg_ctl.WAIT, "-l", f"{paths.data}/server.log"]
    properties = {"Type": "forking", "TimeoutStartSec": "infinity", **apart.unit_properties(paths)}
    command = ["systemd-run", "--quiet", f"--unit={aside.unit}", "--uid=postgres", "--gid=postgres", "--collect"]
    command += [f"--property={name}={value}" for name, value in properties.items()]
    await wait_for_servers(machine, [*command, "--", *start], [paths.data], what=f"the start of {paths.instance}")


async def stop_aside(machine: Runner, aside: Aside) -> None:
    """Stop the temporary server beside an instance and its systemd unit, if they run."""
    stop, paths = ["systemctl", "stop", f"{aside.unit}.service"], aside.paths
    if await pg_ctl.port(machine, paths):  # systemd would wait for the sessions to end, and then kill the server
        await pg_ctl.stop(machine, paths, check=False)
    await wait_for_servers(machine, stop, [paths.data], what=f"the stop of {paths.instance}", check=False)


async def discard_aside(machine: Runner, aside: Aside) -> bool:
    """Stop a temporary server and delete its files; say whether there was one. Safe to repeat."""
    paths = aside.paths
    exists = (await machine.run(["test", "-e", paths.data], check=False)).status == 0
    await stop_aside(machine, aside)
    if exists:
        # Of a run that was killed: its copy, or the server that replayed.
        version = (await machine.run(["cat", aside.making], user="postgres", check=False)).stdout.strip()
        await stop_work(machine, aside.locate_for_version(int(version) if version.isdecimal() else 0))
        await pg_ctl.stop(machine, paths, check=False)
        drop = data_files.command(aside.original, "drop-spread", [paths.data])
        await run_long(machine, drop, stdin=data_files.SCRIPT.encode(), what="the deletion")
    await storage.remove_config(machine, paths)
    await storage.remove(machine, paths.data, f"{paths.data}.tablespaces", aside.making)
    return exists
