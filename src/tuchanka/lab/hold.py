"""What a lab has in its folder, servers have on their nodes: the lock, and the state, which all administrators share.

A command works on a copy of the state. What it has written there goes to the nodes before its next command on any
server, so the state is never behind what was done. The lock lasts as long as its holder's login.
"""

import asyncio
import fcntl
import getpass
import hashlib
import io
import os
import platform
import shutil
import tarfile
import uuid
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from weakref import WeakKeyDictionary

from tuchanka.errors import DeadlineExceeded, LabBusy, LabError, MachineError, TuchankaError
from tuchanka.files import printable, write_atomically
from tuchanka.lab.folder import LabFolder, read_stages
from tuchanka.providers.base import Completed
from tuchanka.providers.machine import Executor
from tuchanka.providers.servers import Server, server
from tuchanka.providers.ssh import ENDED
from tuchanka.topology.types import Topology
from tuchanka.waiting import apart, wait_until

STATE = "/var/lib/tuchanka/state.tar"
"""For root alone: it has the passwords."""
VERSION = "version"
OWN = frozenset({VERSION, "cibs", "logs"})
"""What a copy has beside the state."""
UNTOUCHED = 9
SHOW = f"test -d {Path(STATE).parent} || exit {UNTOUCHED}; tar --extract --to-stdout --file={STATE} {VERSION}"
KEEP = f"""\
umask 077
mkdir -p {Path(STATE).parent}
cat > {STATE}.new
test "$(stat --format=%s {STATE}.new)" = "$1"
sync {STATE}.new
mv {STATE}.new {STATE}
sync {Path(STATE).parent}
"""
# Arguments: the mark of the login, and who has it. It prints who holds the lock, if that is another process.
LOCK = f"""\
cd {ENDED}
exec 9>> lock
flock 9
touch holder
if read -r mark who < holder && [ "${{mark%.*}}" != "${{1%.*}}" ] &&
    echo "$mark" | grep -qszxF -f - /proc/[0-9]*/cmdline
then echo "$who"
else echo "$1 $2" > holder
fi
"""
LET_GO_S = 3.0
"""A command that was killed has lost its logins by then."""


@dataclass(frozen=True, slots=True, order=True)
class Version:
    """The ``serial`` number of a state, which ``deployment`` it is of, and the hash of its ``content``."""

    serial: int = 0
    deployment: str = ""
    content: str = ""

    def __str__(self) -> str:
        return f"{self.serial} {self.deployment} {self.content}"


def version_in(text: str) -> Version:
    """Read a version; where there is none, that of no state. Pure."""
    words = text.split()
    return Version(int(words[0]), *words[1:]) if len(words) == 3 and words[0].isdecimal() else Version()


def to_fetch(own: Version, theirs: Mapping[str, Version]) -> str | None:
    """Return the node whose state replaces the copy; none where the copy is as new, or newer. Pure.

    Raises:
        LabError: the nodes are of several deployments.
    """
    having = {node: version for node, version in theirs.items() if version.serial}
    if len({version.deployment for version in having.values()}) > 1:
        hint = "name the servers of one deployment"
        raise LabError("weren't deployed together", where=", ".join(having), hint=hint)
    newest = max(having, key=having.__getitem__, default=None)
    if newest is None or having[newest] == own:
        return None
    return newest if having[newest].deployment != own.deployment or having[newest].serial >= own.serial else None


def server_of(topology: Topology, name: str) -> Server:
    """Return the server of this name, which need not be in the topology any more."""
    return server(name, topology.ssh.hosts.get(name, name), topology.ssh.config)


def _own_version(folder: LabFolder) -> Version:
    file = folder.path / VERSION
    return version_in(file.read_text(encoding="utf-8") if file.exists() else "")


def _files(folder: LabFolder) -> dict[str, Path]:
    """Return the files of the state, without locks and what is half written."""
    tops = (entry for entry in folder.path.iterdir() if entry.name not in OWN)
    every = (file for top in tops for file in (top, *top.rglob("*")) if file.is_file())
    kept = (file for file in every if file.suffix != ".lock" and not file.name.startswith("."))
    return {str(file.relative_to(folder.path)): file for file in sorted(kept)}


@contextmanager
def _alone(folder: LabFolder) -> Iterator[None]:
    """Keep other commands of this user from replacing the copy, which takes milliseconds."""
    folder.path.mkdir(parents=True, exist_ok=True, mode=0o700)
    with (folder.path / "copy.lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _clear(folder: LabFolder) -> None:
    (folder.path / VERSION).unlink(missing_ok=True)
    for entry in folder.path.iterdir():
        if entry.name not in OWN and entry.suffix != ".lock":
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()


async def fetch_state(folder: LabFolder, nodes: Sequence[Server]) -> dict[str, Version]:
    """Bring the copy up to date, and return node → the version that it has, of those that answer.

    Raises:
        MachineError: none does.
        LabError: see ``to_fetch``.
    """

    async def ask(node: Server) -> tuple[str, Completed]:
        return node.name, await node.run(["sh", "-c", SHOW, "state"], check=False)

    answers, failed = await apart(*map(ask, nodes))
    if not (theirs := {name: version_in(shown.stdout) for name, shown in answers}):
        raise failed[0]
    if newest := to_fetch(_own_version(folder), theirs):
        packed = await next(node for node in nodes if node.name == newest).get(STATE)
        with _alone(folder), tarfile.open(fileobj=io.BytesIO(packed)) as archive:
            if to_fetch(_own_version(folder), theirs):
                _clear(folder)
                archive.extractall(folder.path, filter="data")
    elif folder.exists and not failed and all(shown.status == UNTOUCHED for _, shown in answers):
        with _alone(folder):  # all of them were installed anew
            _clear(folder)
    return theirs


class Hold:
    """One command's lock on the nodes of a deployment, and what takes its state there.

    The ``topology`` says how they are reached. A witness gets neither: it may serve other deployments, too.
    """

    def __init__(self, folder: LabFolder, topology: Topology, command: str) -> None:
        self._folder, self.topology, self._nodes = folder, topology, set[str]()
        self._who = f"'tuchanka {command}' of {getpass.getuser()} on {platform.node()} (PID {os.getpid()})"
        self._logins: dict[str, str] = {}
        self._given: dict[str, Version] = {}
        self._turns: WeakKeyDictionary[asyncio.AbstractEventLoop, asyncio.Lock] = WeakKeyDictionary()

    async def take(self, names: Iterable[str]) -> None:
        """Lock the nodes that answer, in the order that everybody takes, and fetch their state.

        Raises:
            LabBusy: somebody else has one of them.
            MachineError: none answers.
        """
        nodes = [server_of(self.topology, name) for name in sorted(names)]
        self._nodes = {node.name for node in nodes}
        _, failed = await apart(*(node.log_in() for node in nodes))
        for node in nodes:
            if node.name not in {error.where for error in failed}:
                await self.lock(node)
        self._given = await fetch_state(self._folder, nodes)

    async def lock(self, node: Server) -> None:
        """Log in, and have the lock for this login.

        Raises:
            LabBusy: somebody else has it.
            MachineError: the node doesn't answer.
        """
        await node.log_in()
        if self._logins.get(node.name) == (login := node.login):
            return
        holder = ""

        async def is_ours() -> bool:
            nonlocal holder
            holder = (await node.run(["sh", "-ec", LOCK, "lock", login, self._who])).stdout.strip()
            return not holder

        with suppress(DeadlineExceeded):
            await wait_until(is_ours, deadline_s=LET_GO_S, interval_s=0.5, what="the lock")
            self._logins[node.name] = login
            return
        if not holder:
            raise MachineError("doesn't say who holds its lock", where=node.name, hint="try again")
        raise LabBusy(f"{printable(holder)} is working on this cluster", where=node.name, hint="wait for it to end")

    async def publish(self) -> None:
        """Give the state to each node that hasn't got it; one that doesn't answer gets the next.

        Raises:
            MachineError: no node takes it.
        """
        async with self._turns.setdefault(asyncio.get_running_loop(), asyncio.Lock()):
            ours = read_stages(self._folder.record_file) or {}
            if not (names := [name for name, stages in ours.items() if stages and name in self._nodes]):
                return
            version, files = self._version()
            if not (lacking := [name for name in names if self._given.get(name) != version]):
                return
            packed = io.BytesIO()
            with tarfile.open(fileobj=packed, mode="w") as archive:
                for name, file in {**files, VERSION: self._folder.path / VERSION}.items():
                    archive.add(file, name)
            _, failed = await apart(*(self._give(name, packed.getvalue()) for name in lacking))
            _raise_unless_some_took(failed, len(names))
            self._given |= dict.fromkeys(lacking, version)

    def _version(self) -> tuple[Version, dict[str, Path]]:
        """Return the version of the copy, a new one if that has changed, and its files."""
        version, files = _own_version(self._folder), _files(self._folder)
        content = hashlib.sha256(repr([(name, file.read_bytes()) for name, file in files.items()]).encode())
        if content.hexdigest() != version.content:
            version = Version(version.serial + 1, version.deployment or uuid.uuid4().hex, content.hexdigest())
            write_atomically(self._folder.path / VERSION, str(version))
        return version, files

    async def _give(self, name: str, packed: bytes) -> None:
        await self.lock(node := server_of(self.topology, name))
        await node.run(["sh", "-ec", KEEP, "keep-state", str(len(packed))], stdin=packed)


def _raise_unless_some_took(failed: Sequence[TuchankaError], nodes: int) -> None:
    for error in failed:
        if isinstance(error, LabBusy) or len(failed) == nodes:
            raise error


class GuardedServer(Executor):
    """A ``base.Node`` with a ``Login``, on which nothing is run without the lock, or ahead of the state."""

    def __init__(self, plain: Server, hold: Hold, *, is_node: bool) -> None:
        self.name, self._server, self._hold, self._is_node = plain.name, plain, hold, is_node

    async def log_in(self) -> None:
        """Log in, and lock."""
        await (self._hold.lock(self._server) if self._is_node else self._server.log_in())

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        """Run a command to its end."""
        await self.log_in()
        await self._hold.publish()
        return await self._server.execute(argv, stdin, user, timeout)

    async def command(self, argv: Sequence[str]) -> list[str]:
        """Return the command of this host that runs ``argv`` on the server."""
        await self.log_in()
        return await self._server.command(argv)

    async def wait_ready(self) -> None:
        """Wait until its system is up."""
        await self._server.wait_ready()
