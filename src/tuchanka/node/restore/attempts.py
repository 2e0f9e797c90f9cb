"""Does a plan's steps, after a look whether they can help at all; what fails isn't chosen again.

``tuchanka restore`` and the ``restore`` of a node do them in the same way.
"""

import re
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import get_args

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError
from tuchanka.base.instance_paths import PGPASS, InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.postgres import pg_ctl, replicator, trial_start
from tuchanka.node.postgres.base_backup import base_backup
from tuchanka.node.postgres.data_files import handle
from tuchanka.node.postgres.discarded_wal import save_wal
from tuchanka.node.postgres.identity import forget_identifier_command
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.recover import recover
from tuchanka.node.postgres.trial_start import NOT_THE_DATA
from tuchanka.node.postgres.work_state import Note, ignore_note
from tuchanka.node.postgres.work_unit import Command, find_work, wait_for_work
from tuchanka.node.restore.plan import Method, RestoreStep

# Of what the server itself can't read a base backup can't be made. Its user is asked, as the server would be; what is
# gone when it is asked again was a temporary file. Of a tablespace's disk only PostgreSQL's own folder matters.
UNREADABLE = """\
for folder in "$1" "$1"/pg_tblspc/*/PG_*; do
    find "$folder" ! -readable -print 2>/dev/null
done | while IFS= read -r file; do
    if [ -e "$file" ] && [ ! -r "$file" ]; then echo "$file"; break; fi
done
"""


@dataclass(frozen=True, slots=True)
class Source:
    """The primary that a copy is to follow: its node, and the address at which it listens."""

    node: str
    address: str


async def must_log_in(machine: Runner, port: int, instance: str, source: Source) -> None:
    """Log in at the primary as a standby does.

    Raises:
        DeploymentError: it refuses; in its own words, with the remedy.
    """
    if said := await replicator.refusal(machine, source.address, port):
        hint = f"check the network path to {source.node} and its pg_hba.conf"
        if "password" in said:
            hint = (
                f"set the password of 'replicator' on the primary to the password in {PGPASS}, or correct that file"
            )
        raise DeploymentError(f"{instance}: {source.node} rejects the login: {said}", where=machine.name, hint=hint)


async def must_be_known(machine: Runner, port: int, instance: str, others: Mapping[str, str]) -> None:
    """Find out whether no primary is seen because none lets this node log in; ``others`` maps nodes to addresses.

    Raises:
        DeploymentError: so it is.
    """
    for node, address in others.items():
        if re.search("password|pg_hba", await replicator.refusal(machine, address, port)):
            await must_log_in(machine, port, instance, Source(node, address))


async def must_start(machine: Runner, paths: InstancePaths) -> None:
    """Try the instance's configuration.

    Raises:
        DeploymentError: no server starts with it; in the server's own words.
    """
    if said := await trial_start.refusal(machine, paths):
        raise cannot_start(machine.name, paths.instance, said)


def cannot_start(node: str, instance: str, said: str) -> DeploymentError:
    """Return the error for a server that ends with these words, which no copy of the data changes."""
    hint = "correct the cause on that node, then restore again; a new copy would not help"
    return DeploymentError(f"{instance} can't start: {said}", where=node, hint=hint)


async def must_be_readable(source: Runner, paths: InstancePaths) -> None:
    """Look for files of another owner in the primary's data.

    Raises:
        DeploymentError: there is one, which would end a base backup.
    """
    command = ["sh", "-c", UNREADABLE, "readable", paths.data]
    done = await run_long(source, command, user="postgres", what="the search for unreadable files", check=False)
    if done.stdout.strip():
        raise unreadable(source.name, paths.instance, done.stdout.splitlines()[0])


def unreadable(node: str, instance: str, file: str) -> DeploymentError:
    """Return the error for a primary's file that its server can't read."""
    return DeploymentError(
        f"{instance}: its server can't read {file}, so its data can't be copied",
        where=node,
        hint="move that file out of the data directory, or make postgres its owner",
    )


def of_the_primary(output: str) -> str:
    """Return the file that a primary couldn't read, by what pg_basebackup wrote; empty where it wasn't that."""
    found = re.search(r'ERROR:.*could not open (?:file|directory) "([^"]+)": Permission denied', output)
    return found[1] if found else ""


def wants_trial(action: str, instance: str, given_up: Collection[str]) -> bool:
    """Whether a copy's configuration is to be tried first: before a long work, or where Pacemaker has given it up.

    A restart is tried by the cluster itself, which takes no longer.
    """
    return action in {"rewind", "delta", "base-backup"} or (action == "restart" and instance in given_up)


async def plan_attaching(machine: Runner, instances: Iterable[InstancePaths]) -> tuple[RestoreStep, ...]:
    """Return a step for each unit that works on the data now. Until it has ended, nothing else can be planned."""
    return tuple(
        [
            RestoreStep("attach", paths.instance, f"{paths.instance}: attach to the running {state}, then plan again")
            for paths in instances
            if (state := await find_work(machine, paths))
        ]
    )


async def change_data(machine: Runner, paths: InstancePaths, step: RestoreStep, note: Note = ignore_note) -> None:
    """Do what needs nothing but the copy itself.

    Raises:
        CommandFailed, DeadlineExceeded: it failed.
    """
    match action := step.action:
        case "save-wal" if step.wal:
            await save_wal(machine, paths, step.wal)
        case "attach":
            await wait_for_work(machine, paths, note)
        case "stop-server":
            await pg_ctl.stop(machine, paths)
        case "restart":
            # Half copies of killed restores go; and a server that is started by hand is a standby, never a primary.
            await handle(machine, paths, "drop-copies")
            await machine.run(["touch", f"{paths.data}/standby.signal"], user="postgres")
            await machine.run(["sync", paths.data], user="postgres")
        case "recover":
            await recover(machine, paths)
        case "keep-copy" | "drop-old":
            await handle(machine, paths, action, note=note)
        case "delete-data":
            await handle(machine, paths, "delete")
        case _:
            raise AssertionError(f"{action} changes no data by itself")


async def copy_data(
    machine: Runner, paths: InstancePaths, *, primary: str, port: int, note: Note = ignore_note
) -> None:
    """Do a base backup from the primary at this address; what an unfinished pg_rewind left goes with the old data."""
    forget = Command(forget_identifier_command(paths.instance), user=None), Command(["rm", "-f", paths.rewinder])
    await base_backup(machine, paths, primary, port, note=note, afterwards=forget)


Tried = Mapping[str, frozenset[Method]]
METHODS = get_args(Method)
# A standby that runs and gets no further streams within a few retries, or never: its data doesn't fit the primary's.
STREAM_S = 20.0


async def carry_out_steps(
    steps: tuple[RestoreStep, ...],
    node: str,
    *,
    do: Callable[[RestoreStep], Awaitable[None]],
    streams: Callable[[tuple[str, ...]], Awaitable[list[str]]],
    plan_again: Callable[[Tried], Awaitable[tuple[RestoreStep, ...]]],
    last_words: Callable[[str], Awaitable[str]],
) -> None:
    """Do the steps until all that was restored streams: after a method that fails, another one.

    ``streams`` waits for the instances, and returns those that won't; ``plan_again`` is told what has failed.
    ``last_words``: what an instance's server complained of when it ended.

    Raises:
        DeploymentError: a standby doesn't stream although its data was copied, or a copy wouldn't help.
    """
    tried: dict[str, frozenset[Method]] = {}
    while any(step.action == "attach" for step in steps):
        for step in steps:
            await do(step)
        steps = await plan_again(tried)
    while failed := await _attempt(steps, do, streams):
        for name, method in failed.items():
            said = await last_words(name)
            if NOT_THE_DATA.search(said):
                raise cannot_start(node, name, said)
            if method == "base-backup":
                raise DeploymentError(
                    f"{name} does not stream although its data was copied from the primary{said and f': {said}'}",
                    where=node,
                    hint=f"'journalctl -t postgres-{name}' on that node has the server's log",
                )
            tried[name] = tried.get(name, frozenset()) | {method}
        steps = await plan_again(tried)


async def _attempt(
    steps: tuple[RestoreStep, ...],
    do: Callable[[RestoreStep], Awaitable[None]],
    streams: Callable[[tuple[str, ...]], Awaitable[list[str]]],
) -> dict[str, Method]:
    """Do the steps; return what failed, instance → method, as soon as it has."""
    methods: dict[str, Method] = {step.instance: _method(step) for step in steps if step.action in METHODS}
    # What lets the copies start; where the cluster runs already it is the last cleanup.
    starts = [step for step in steps if step.action in {"start-cluster", "clean-up"}][-1:]
    for step in steps:
        try:
            await do(step)
        except (CommandFailed, DeadlineExceeded):
            if step.action not in {"rewind", "delta", "recover"}:
                raise
            return {step.instance: methods[step.instance]}
        if step in starts and (missing := await streams(tuple(methods))):
            return {name: methods[name] for name in missing}
    return {}


def _method(step: RestoreStep) -> Method:
    return next(method for method in METHODS if method == step.action)


@dataclass(frozen=True, slots=True)
class Standby:
    """A copy that was started: whether it streams, its server answers, and Pacemaker counts a failure of it.

    ``position``: how far it is; one that reads log from an archive gets on without streaming.
    """

    streams: bool
    answers: bool
    failed: bool
    position: str = ""


@dataclass(slots=True)
class StreamingWatch:
    """Watches copies from look to look until they stream, or it is clear that they won't.

    ``waiting`` are those that don't stream yet, ``hopeless`` those of them that won't.
    """

    waiting: list[str] = field(default_factory=list)
    hopeless: list[str] = field(default_factory=list)
    stuck_since: dict[str, float] = field(default_factory=dict)
    positions: dict[str, str] = field(default_factory=dict)

    def look(self, now: float, copies: Mapping[str, Standby]) -> None:
        """Take in what was seen at ``now``, in monotonic seconds."""
        self.waiting = [name for name, copy in copies.items() if not copy.streams]
        for name in self.waiting:
            if copies[name].answers:
                if self.positions.get(name) != copies[name].position:
                    self.stuck_since[name] = now
                self.positions[name] = copies[name].position
        self.hopeless = [
            name
            for name in self.waiting
            if (copies[name].failed and not copies[name].answers) or now - self.stuck_since.get(name, now) > STREAM_S
        ]
