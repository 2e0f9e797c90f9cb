"""One command's lock on the servers of a deployment, under which it changes the state that all administrators share.

A command works on a local copy of the state. What it has written there goes to the servers before its next command on
any server, so the state is never behind what was done. The lock on a machine lasts as long as its holder's login.
``majority`` says how many locks a command needs.
"""

import asyncio
import getpass
import os
import platform
import shutil
from collections.abc import Collection, Coroutine, Iterable, Sequence
from typing import IO, Any, NoReturn, TypeVar
from weakref import WeakKeyDictionary

from tuchanka.base.errors import (
    CommandFailed,
    DeadlineExceeded,
    DeploymentBusy,
    DeploymentError,
    MachineError,
    TuchankaError,
)
from tuchanka.base.files import printable
from tuchanka.base.runner import Completed
from tuchanka.base.waiting import apart, together, wait_until
from tuchanka.cluster.deployment import state_copy
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.majority import (
    OVERRIDE,
    OVERRIDE_STEP,
    Version,
    may_continue,
    may_start,
    newest_of,
    version_in,
)
from tuchanka.cluster.deployment.model import needed_by
from tuchanka.cluster.deployment.shared_state import (
    CONFLICT,
    STATE_SCRIPT,
    choose_copy,
    node_names,
    reach_like,
    server_of,
    show_version,
    update_copy,
)
from tuchanka.cluster.state_store.journal import JOURNAL
from tuchanka.cluster.state_store.record import preview_migration
from tuchanka.machines.providers.machine import Executor
from tuchanka.machines.servers import Server
from tuchanka.topology.types import Topology

T = TypeVar("T")
LET_GO_S = 3.0
"""A command that was killed has lost its logins by then."""
WATCH_S, RELOCK_S, UNLOCK_S = 0.25, 10.0, 10.0
ONLY_IF = f"if no other administrator is working on the cluster, repeat the command with {OVERRIDE}"


class NoMajority(DeploymentError):
    """Too few machines answer to exclude another command, or to know the newest state."""

    code = "no-majority"


class LockLost(DeploymentError):
    """Another command may have worked on the cluster since this command took the lock."""

    code = "lock-lost"


class Hold:
    """One command's lock on the nodes and the witness of a deployment, and what takes its state there.

    ``folder`` is the copy of the state: before ``take``, the copy that was last used with these servers. The
    ``topology`` says how they are reached.
    """

    def __init__(self, folder: StateFolder, topology: Topology, command: str, *, override: bool = False) -> None:
        """Prepare a ``command``'s lock on the servers, without taking it; ``override`` needs no majority of them."""
        self.folder, self.topology = folder, topology
        self.overridden = ""
        """What ``override`` has permitted, if it was needed."""
        self._override = override
        self._who = f"'tuchanka {command}' of {getpass.getuser()} on {platform.node()} (PID {os.getpid()})"
        self._deployment, self._serial = "", 0
        self._step = 1  # what the next change adds to the serial number
        self._nodes, self._witnesses = set[str](), set[str]()
        self._voters = set[str]()  # empty until ``take`` has ended
        self._logins: dict[str, tuple[Server, str]] = {}
        self._versions: dict[str, Version] = {}  # what each locked machine has
        self._refused: dict[str, Version] = {}  # what a machine has failed to store
        self._reservation: IO[str] | None = None
        self._lost: LockLost | None = None
        self._files_before_repair: dict[str, bytes] | None = None
        self._is_journal_unsaved = False
        self._turns: WeakKeyDictionary[asyncio.AbstractEventLoop, asyncio.Lock] = WeakKeyDictionary()

    async def take(self, names: Iterable[str]) -> None:
        """Lock these nodes and the deployment's other machines, as far as they answer, and fetch the state.

        Raises:
            DeploymentBusy: another command has one of them.
            MachineError: no node answers.
            NoMajority: too few machines answer, or the newest state is on a node that doesn't.
        """
        try:
            await self._take(names)
        except TuchankaError:
            for machine, _ in self._logins.values():
                await machine.disconnect()
            self.close()
            raise

    async def _take(self, names: Iterable[str]) -> None:
        """Lock the nodes and the witness, fetch the deployment's newest state, and require a majority of the locks.

        The applied topology may add further machines to ``names``. Those that don't answer are skipped.
        """
        self._nodes, self._witnesses = {*names}, _witnesses_of(self.topology)
        _, failed = await apart(*(machine.log_in() for machine in self._servers(self._nodes | self._witnesses)))
        shown = await self._lock_all(self._nodes, failed)
        if not shown:
            raise next(error for error in failed if error.where in self._nodes)
        self.folder, self._deployment = choose_copy(self.folder, self._servers(self._nodes), shown)
        self._reservation = state_copy.reserve(self.folder, self._who)
        await self._lock_all(self._witnesses, failed)
        await self._fetch()
        # The file may be outdated, or name machines that are yet to come: the applied topology says which vote.
        while (applied := self._applied()) and (more := _voters_of(applied) - self._nodes - self._witnesses):
            self.topology = applied
            self._nodes |= {*node_names(applied)}
            self._witnesses = (self._witnesses | _witnesses_of(applied)) - self._nodes
            failed += (await apart(*(machine.log_in() for machine in self._servers(more))))[1]
            await self._lock_all(more, failed)
            await self._fetch()
        self._serial = state_copy.read_version(self.folder).serial
        # Before a first deployment there is nothing to protect, and ``apply`` names each machine that is missing.
        self._voters = self._admit(_voters_of(applied), failed) if applied else {*self._logins}

    def _servers(self, names: Iterable[str]) -> list[Server]:
        return [server_of(self.topology, name) for name in sorted(names)]

    def _applied(self) -> Topology | None:
        """Return the applied topology with this user's SSH settings; ``None`` before a cluster was set up."""
        if (
            any("setup" in stages for stages in self.folder.read_stages().values())
            and self.folder.topology_file.exists()
        ):
            return reach_like(self.folder.load_topology(), self.topology)
        return None

    async def _lock_all(self, names: Collection[str], failed: list[TuchankaError]) -> dict[str, Completed]:
        """Lock the named machines in a fixed order, and return machine → its answer with its state version.

        Machines with an error in ``failed`` are skipped, and new errors are appended to that list.
        """
        shown = {}
        for machine in self._servers({*names} - {error.where for error in failed}):
            try:
                shown[machine.name] = await self._lock(machine)
            except (MachineError, DeadlineExceeded) as error:
                error.where = machine.name
                failed.append(error)
        return shown

    def _split_versions(self) -> tuple[dict[str, Version], list[Version]]:
        """Return node → its state version, and the versions that the witnesses have recorded."""
        nodes = {name: version for name, version in self._versions.items() if name in self._nodes}
        return nodes, [version for name, version in self._versions.items() if name not in self._nodes]

    async def _fetch(self) -> None:
        """Update the local copy to the nodes' newest state; raise if a node belongs to another deployment."""
        nodes, witnessed = self._split_versions()
        for name, version in nodes.items():
            if version.serial and version.deployment != self._deployment:
                hint = "correct its Host entry in the SSH configuration"
                raise DeploymentError("belongs to another deployment", where=name, hint=hint, code="other-deployment")
        await update_copy(self.folder, self._servers(self._nodes), nodes, witnessed)

    def _admit(self, voters: set[str], failed: Sequence[TuchankaError]) -> set[str]:
        """Return the machines of which half must stay locked: the ``voters``, or with the override those locked.

        Raise ``NoMajority`` if most voters (nodes and witness) are not locked, or no reachable node has the newest
        state; ``failed`` has the reasons. The override (``--without-majority``) goes on instead, and makes the next
        state version outrank the others.
        """
        locked, missing = voters & self._logins.keys(), ", ".join(sorted(voters - self._logins.keys()))
        newest, local_version = newest_of(*self._split_versions()), state_copy.read_version(self.folder)
        is_stale = newest != local_version and newest.serial >= local_version.serial
        if not may_start(voters, locked):
            why = "; ".join(f"{error.where}: {error.what}" for error in failed if error.where in voters)
            what = f"only {len(locked)} of {len(voters)} machines can be locked, which is not a majority ({why})"
        elif is_stale:
            what = (
                f"the witness has recorded state version {newest.serial}, but the reachable nodes have only "
                f"version {local_version.serial}"
            )
        else:
            return locked if self._override else voters
        if not self._override:
            hint = f"make {missing} reachable; or, {ONLY_IF}" if missing else ONLY_IF
            raise NoMajority(what, where=self.topology.name, hint=hint)
        self.overridden, self._step = what, OVERRIDE_STEP
        if is_stale:
            self._serial = newest.serial + 1
        return {*self._logins}

    def _held(self) -> set[str]:
        """Return the machines that are still locked: those whose locking SSH login is still open."""
        return {name for name, (machine, login) in self._logins.items() if machine.has_login(login)}

    @property
    def has_majority_of_nodes(self) -> bool:
        """Whether the locked nodes alone are a majority, so that any later command finds what this command writes.

        Otherwise a write can make a later repair need ``--without-majority``, or overrule an absent node's state.
        """
        return not self.overridden and may_start(_voters_of(self.topology), self._held() & self._nodes)

    def _lose(self, why: str) -> NoReturn:
        """Record for good that the deployment's lock is lost, and raise ``LockLost`` with the reason ``why``."""
        hint = "another command may have run in the meantime; check 'tuchanka status', then repeat this command"
        self._lost = LockLost(
            f"stopped because the deployment's lock was lost: {why}", where=self.topology.name, hint=hint
        )
        raise self._lost

    def check(self) -> None:
        """Raise ``LockLost`` if the lock has been lost at any time; it is never taken again."""
        if self._lost:
            raise self._lost
        if not may_continue(self._voters, held := self._held()):
            self._lose(f"the connection to {', '.join(sorted(self._voters - held))} has ended")

    async def supervise(self, work: Coroutine[Any, Any, T]) -> T:
        """Await ``work`` and relock returning machines; if the lock is lost, cancel it and raise ``LockLost``."""

        async def watch(working: asyncio.Task[Any]) -> None:
            try:
                while True:
                    self.check()
                    await asyncio.sleep(WATCH_S)
            except LockLost:
                working.cancel()

        async def lock_again() -> NoReturn:
            while True:
                await asyncio.sleep(RELOCK_S)
                # A failure is no loss yet; ``check`` judges that.
                await apart(*map(self.lock, self._servers(self._logins.keys() - self._held())))

        current = asyncio.current_task()
        assert current is not None  # noqa: S101 - a coroutine runs in a task
        tasks = [asyncio.create_task(watch(current)), asyncio.create_task(lock_again())]
        try:
            return await work
        except asyncio.CancelledError:
            if self._lost:
                raise self._lost from None
            raise
        finally:
            for task in tasks:
                task.cancel()

    async def lock(self, machine: Server) -> None:
        """Log in to the machine and, if it is a node or a witness, take the deployment's lock there for this login.

        Raises:
            LockLost: too few of the other machines have stayed locked, or this machine has a newer state.
            DeploymentBusy: another command has it.
            MachineError: the machine doesn't answer.
        """
        self.check()
        await machine.log_in()
        self.check()
        if machine.name in self._held() or machine.name not in self._nodes | self._witnesses:
            return
        await self._lock(machine)

    async def _lock(self, machine: Server) -> Completed:
        """Lock a machine to which a login exists, and return its answer to ``show_version``."""
        login, holder = machine.login, ""

        async def is_ours() -> bool:
            nonlocal holder
            done = await machine.run(["sh", "-ec", STATE_SCRIPT, "lock", self._scope(machine.name), login, self._who])
            holder = done.stdout.strip()
            return not holder

        try:
            await wait_until(is_ours, deadline_s=LET_GO_S, interval_s=0.5, what="the lock")
        except DeadlineExceeded as error:
            if not holder:
                raise MachineError(
                    "did not answer the lock request", where=machine.name, hint="repeat the command"
                ) from error
            what = f"{printable(holder)} is working on this cluster"
            raise DeploymentBusy(what, where=machine.name, hint="wait for that command to finish") from error
        shown = await show_version(machine, self._scope(machine.name))
        version = version_in(shown.stdout)
        self.check()  # the new lock must not hide that too few locks were left meanwhile
        if self._voters and version.serial and version.deployment != self._deployment:
            self._lose(f"{machine.name} belongs to another deployment")
        if self._voters and version.serial > self._serial:
            self._lose(f"{machine.name} has a newer state")
        if machine.name not in self._held():  # or a concurrent call has locked it, and may have written since
            self._logins[machine.name], self._versions[machine.name] = (machine, login), version
            self._refused.pop(machine.name, None)
        return shown

    def _scope(self, name: str) -> str:
        """Return the scope of a machine's lock: empty on a node, the deployment's ID on a shared witness."""
        return "" if name in self._nodes else self._deployment

    async def publish(self) -> None:
        """Upload the deployment's local state to each locked node that lacks it, then its version to the witness.

        Raises:
            LockLost: the lock is lost, or a machine's state isn't the one that this command has left there.
            MachineError: too few machines can store it.
        """
        async with self._turns.setdefault(asyncio.get_running_loop(), asyncio.Lock()):
            self.check()
            installed = {name for name, stages in self.folder.read_stages().items() if stages}
            if not (nodes := installed & self._nodes):
                return
            content, files = state_copy.read_state(self.folder)
            version = local = state_copy.read_version(self.folder)
            if content != local.content or self._serial != local.serial:
                version = Version(self._serial + self._step, self._deployment, content)
            failed = list[TuchankaError]()
            if lacking := self._lacking(nodes, version):
                self._serial, packed = version.serial, state_copy.pack(files, version)
                failed += (await apart(*(self._give(name, version, packed) for name in lacking)))[1]
            stored = any(self._versions.get(name) == version for name in nodes)
            if stored:
                if version != local:
                    self._step = 1
                    state_copy.write_version(self.folder, version)
                    state_copy.write_routes(self.folder, [node.route for node in self._servers(self._nodes)])
                witnesses = self._lacking(installed & self._witnesses, version)
                failed += (await apart(*(self._give(name, version, str(version).encode()) for name in witnesses)))[1]
            self.check()
            behind = {name for name in installed if self._versions.get(name) != version}
            if not (stored and may_continue(self._voters, self._voters - behind)):
                self._refused.clear()
                raise next(
                    iter(failed),
                    MachineError(
                        "the deployment's state could not be saved on a majority of the machines",
                        where=self.topology.name,
                        code="state-not-saved",
                    ),
                )

    def begin_repair(self) -> None:
        """Note the state's files, so that a repair may go on if only its journal can't be saved, as on full disks."""
        self._files_before_repair = self._read_beside_journal()

    async def publish_before_command(self) -> None:
        """Upload the state to the servers; a repair that has changed only the journal goes on if that fails."""
        if self._is_journal_unsaved and self._has_changed_only_journal():
            return
        try:
            await self.publish()
        except (MachineError, DeadlineExceeded):
            if not self._has_changed_only_journal():
                raise
            self._is_journal_unsaved = True

    def _has_changed_only_journal(self) -> bool:
        """Say whether ``begin_repair`` was called, and no state file but the journal of changes has changed since."""
        return self._read_beside_journal() == self._files_before_repair

    def _read_beside_journal(self) -> dict[str, bytes]:
        """Return name → content of all state files except the journal of changes, in the current format.

        The journal's first write migrates an older format, which must not count as a change.
        """
        _, files = state_copy.read_state(self.folder)
        contents = {name: content for name, (content, _) in files.items()}
        for name, text in preview_migration(self.folder.path).items():
            if text is None:
                contents.pop(name, None)
            else:
                contents[name] = text.encode()
        contents.pop(JOURNAL.name, None)
        return contents

    def _lacking(self, names: set[str], version: Version) -> list[str]:
        """Return the locked machines among ``names`` that neither have this state version nor failed to store it."""
        return [
            name for name in names & self._held() if version not in {self._versions[name], self._refused.get(name)}
        ]

    async def _give(self, name: str, version: Version, content: bytes) -> None:
        """Store a state version on a machine; raise ``LockLost`` if another command has changed its state or lock."""
        machine, login = self._logins[name]
        words = [self._scope(name), login, str(self._versions[name]), str(version), str(len(content))]
        try:
            await machine.run(["sh", "-ec", STATE_SCRIPT, "keep-state", *words], stdin=content)
        except TuchankaError as error:
            if isinstance(error, CommandFailed) and error.status == CONFLICT:
                self._lose(f"another command has changed the lock or the state on {name}")
            self._refused[name] = version
            # The write may have succeeded without an answer. A new login reads the version again.
            if not isinstance(error, CommandFailed):
                await machine.disconnect()
            raise
        self._versions[name] = version

    async def unlock(self) -> None:
        """Release the deployment's lock on all machines; where that fails, close the SSH login that holds it.

        Only a process that continues needs this.
        """

        async def unlock(machine: Server, login: str) -> None:
            argv = ["sh", "-ec", STATE_SCRIPT, "unlock", self._scope(machine.name), login]
            try:
                await machine.run(argv, timeout=UNLOCK_S)
            except TuchankaError:
                await machine.disconnect()

        await together(*(unlock(*self._logins[name]) for name in self._held()))

    def close(self) -> None:
        """Unlock the local copy of the state, and delete it if no deployment was begun in it.

        The locks on the servers end only with ``unlock``, or when the process exits.
        """
        if self._reservation:
            if not self.folder.exists:
                shutil.rmtree(self.folder.path)
            self._reservation.close()
            self._reservation = None


def _witnesses_of(topology: Topology) -> set[str]:
    """Return the witness, unless the cluster is adopted: tuchanka then has no login there."""
    return {name for name in _voters_of(topology) if not (topology.is_node(name) or topology.adopted)}


def _voters_of(topology: Topology) -> set[str]:
    """Return the nodes and the witness; a repository host keeps no state and has no vote."""
    return {*needed_by(topology, topology.clusters)} - {machine.name for machine in topology.services}


class GuardedServer(Executor):
    """A ``base.Node`` with a ``Login``, on which nothing is run without the lock, or ahead of the state."""

    def __init__(self, plain: Server, hold: Hold) -> None:
        self.name, self._server, self._hold = plain.name, plain, hold

    async def log_in(self) -> None:
        """Log in to the server, and take the deployment's lock on it if it is a node or a witness."""
        await self._hold.lock(self._server)

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        """Take the deployment's lock, upload its changed state, and run a command; return status, stdout, stderr."""
        await self.log_in()
        await self._hold.publish_before_command()
        return await self._server.execute(argv, stdin, user, timeout)

    async def command(self, argv: Sequence[str]) -> list[str]:
        """Take the deployment's lock, upload its changed state, and return the SSH command that runs ``argv``."""
        await self.log_in()
        await self._hold.publish_before_command()
        return await self._server.command(argv)

    async def is_alive(self) -> bool:
        """Return whether the server's sshd responds; this needs no lock."""
        return await self._server.is_alive()

    async def wait_ready(self) -> None:
        """Wait until the server has booted; this needs no lock."""
        await self._server.wait_ready()
