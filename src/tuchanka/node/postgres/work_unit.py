"""Long work that runs as a unit on its node, so that it outlives the command that started it.

A unit does a whole step, from one consistent state of the disk to the next. A later command attaches to a unit that
still runs. It never uses the result of a unit that has ended unattended, which may be of an earlier incident: it
looks at the disk, as after any interruption. ``supervisor`` is the part that runs on the node.

pg_rewind and pgBackRest have no rate limit, so their processes are paused for up to two seconds at a time. Their
limit therefore holds on average, and only down to a few megabytes per second. For a backup from a standby, it counts
the compressed bytes. A running copy keeps its limit. A finished base backup is used again only if the primary still
has the WAL since its start; an interrupted restore from the archive keeps the files that it has fetched.
"""

import asyncio
import hashlib
import re
import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError, InputError, MachineError, in_words
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Completed, Runner
from tuchanka.base.waiting import paced, wait_until
from tuchanka.node.postgres import link_share, long_work
from tuchanka.node.postgres.supervisor import Job
from tuchanka.node.postgres.work_state import (
    DIRECTORY,
    Measurement,
    Note,
    WorkState,
    ignore_note,
    make_state,
    read_fields,
)

CLIENT = Path(__file__).with_name("work_unit.sh").read_text(encoding="utf-8")
LINK_SHARE = Path(link_share.__file__).read_text(encoding="utf-8")
REPORT_EVERY_S = 1.0
START_S = 30.0
RECONNECT_S = 30.0
"""For so long a command tries to reach the node again; the work goes on either way."""
UNATTENDED_RATE = 100 << 20
"""The limit of an automatic repair spares the primary's disks; ``link_share`` spares the link."""
MAX_RATE: ContextVar[int | None] = ContextVar("max_rate", default=None)
RATES = range(32 << 10, (1 << 30) + 1)
"""What pg_basebackup accepts, in bytes a second."""

Fields = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Command:
    """One command of a unit; ``user`` is ``None`` for root. A ``cleanup`` also runs after a failure.

    ``stdin`` is kept in a file in ``/run`` that only root can read.
    """

    argv: Sequence[str]
    stdin: str = ""
    user: str | None = "postgres"
    cleanup: bool = False


@dataclass(frozen=True, slots=True)
class Work:
    """Commands that run one after another until one fails. An instance's data has one unit at a time for a ``lane``.

    ``purpose`` has what makes two calls the same work. The bytes that ``program`` reads or writes (``counter``) are
    the progress, of ``total_bytes``, unless it reports kilobytes itself; with ``throttled`` it is paused to keep the
    rate limit, and with ``limited`` it has been given the limit as an option.
    With ``server``, progress is the recovery of that data directory, whose server outlives the unit.
    """

    kind: str
    paths: InstancePaths
    commands: Sequence[Command]
    purpose: Sequence[object] = ()
    lane: str = ""
    program: str = ""
    counter: Literal["rchar", "wchar"] = "wchar"
    total_bytes: int = 0
    throttled: bool = False
    limited: bool = False
    server: str = ""
    still_s: float = long_work.STILL_S

    @property
    def is_transfer(self) -> bool:
        """Whether the work copies data between machines."""
        return self.throttled or self.limited

    @property
    def key(self) -> str:
        """What tells this work from other work on the same data."""
        return make_key(self.purpose or (self.kind,))


def make_key(purpose: Sequence[object]) -> str:
    """Return a short name for what work is to achieve. Pure."""
    return hashlib.sha256(repr(tuple(purpose)).encode()).hexdigest()[:16]


def parse_rate(text: str) -> int:
    """Read a rate like ``50M`` or ``500kB/s`` as bytes a second; units are powers of 1024, as in PostgreSQL.

    Raises:
        InputError: it is no rate, or out of range.
    """
    found = re.fullmatch(r"(\d{1,12}(?:\.\d+)?) ?([kKMG])(?:i?B)?(?:/s)?", text)
    rate = int(float(found[1]) * 1024 ** ("KMG".index(found[2].upper()) + 1)) if found else 0
    if rate not in RATES:
        hint = "give bytes per second between 32kB and 1GB, such as 50MB"
        raise InputError(f"{text!r} is not a valid rate", where="--max-rate", hint=hint, code="invalid-rate")
    return rate


@contextmanager
def limit_rate(bytes_per_second: int | None) -> Iterator[None]:
    """Limit each copy, rewind, backup and restore that is started inside the block."""
    before = MAX_RATE.set(bytes_per_second)
    try:
        yield
    finally:
        MAX_RATE.reset(before)


async def run_work(machine: Runner, work: Work, note: Note = ignore_note, *, check: bool = True) -> Completed:
    """Start the work, or attach to the same work if it runs already, and wait for its end.

    Cancelling the call leaves the work running.

    Raises:
        CommandFailed: a command failed, and ``check`` is true.
        DeadlineExceeded: the work has made no progress for ``work.still_s``, and was ended.
        DeploymentError: other work runs on the same data, or an administrator has stopped this work.
        MachineError: the node can't be reached, or was restarted.
    """
    directory, source = _directory(work.paths, work.lane), long_work.SUPERVISOR
    sharing = f"{LINK_SHARE}\nSHARE_LINK = LinkShare().adjust" if work.is_transfer else "SHARE_LINK = None"
    request = directory, _make_job(work), f"{source}\n{sharing}", paced(START_S)
    program = f"{source}\nREQUEST = {request!a}\nlaunch(*REQUEST)\n"
    fields = await _ask(machine, "start", directory, REPORT_EVERY_S, program)
    if fields.get("key") != work.key:
        state = make_state(fields)
        hint = f"wait for that work to end, or cancel it with 'tuchanka exec {machine.name} -- {state.stop_command}'"
        raise DeploymentError(f"other work is running: {state}", where=machine.name, hint=hint, code="work-running")
    fields = await _follow(machine, directory, fields, note)
    if fields.get("failure") == "stalled":
        what = f"the {work.kind} of {work.paths.instance} made no progress for {paced(work.still_s):g} s"
        hint = "check the network and the disks, then try again"
        raise DeadlineExceeded(what, where=machine.name, hint=hint, code="no-progress")
    if fields.get("failure") == "stopped":
        what = f"the {work.kind} of {work.paths.instance} was cancelled on the node"
        hint = "run the command again to repeat it"
        raise DeploymentError(what, where=machine.name, hint=hint, code="work-cancelled")
    done = Completed(int(fields["status"]), fields["stdout"], fields["stderr"])
    if check and done.status:
        failed = work.commands[min(int(fields["step"]), len(work.commands)) - 1]
        raise CommandFailed(machine.name, in_words(failed.argv), done.status, done.stderr or done.stdout)
    return done


async def find_work(machine: Runner, paths: InstancePaths, *, lane: str = "") -> WorkState | None:
    """Return the state of the unit that works on this data now, if there is one."""
    fields = await _ask(machine, "follow", _directory(paths, lane))
    return make_state(fields) if fields.get("running") == "1" else None


async def wait_for_work(
    machine: Runner, paths: InstancePaths, note: Note = ignore_note, *, lane: str = "", key: str | None = None
) -> None:
    """Wait for the end of the unit that works on this data; with ``key``, stop a unit that has another one.

    The caller finds the outcome on the disk.

    Raises:
        DeploymentError: an administrator has stopped the unit meanwhile.
        MachineError: the node can't be reached, or was restarted.
    """
    directory = _directory(paths, lane)
    fields = await _ask(machine, "follow", directory)
    if fields.get("running") != "1":
        return
    if key not in {None, fields.get("key")}:
        await stop_work(machine, paths, lane=lane)
    elif (await _follow(machine, directory, fields, note)).get("failure") == "stopped":
        what = f"the {fields['kind']} of {paths.instance} was cancelled on the node"
        hint = "run the command again to repeat it"
        raise DeploymentError(what, where=machine.name, hint=hint, code="work-cancelled")


async def stop_work(machine: Runner, paths: InstancePaths, *, lane: str = "") -> None:
    """End the unit that works on this data, if there is one."""
    await _ask(machine, "stop", _directory(paths, lane), paced(START_S))


async def _follow(machine: Runner, directory: str, fields: Fields, note: Note) -> Fields:
    """Report the unit's progress until it has ended, and return its last state.

    The unit itself ends work that makes no progress, so the limit here is for a node that has stopped answering.
    """
    identity, state, lost = fields.get("id"), make_state(fields), ""
    cancel = f"run the command again to attach, or cancel with 'tuchanka exec {machine.name} -- {state.stop_command}'"
    answers = 0

    async def has_ended() -> bool:
        nonlocal fields, answers, lost
        if fields["running"] == "0":
            return True
        note(Measurement(make_state(fields)))
        try:
            fields = await _ask(machine, "follow", directory, REPORT_EVERY_S)
            answers += 1
        except (MachineError, DeadlineExceeded) as error:
            lost = error.what
            await asyncio.sleep(REPORT_EVERY_S)
        return fields["running"] == "0" or fields.get("id") != identity

    try:
        await wait_until(
            has_ended, deadline_s=RECONNECT_S, interval_s=0, what="an answer", remaining=lambda: {"answers": -answers}
        )
    except DeadlineExceeded as error:
        what = f"lost contact during the {state.kind} of {state.instance}, which may still run: {lost}"
        hint = "run the command again to attach"
        raise MachineError(what, where=machine.name, hint=hint, code="connection-lost") from error
    except asyncio.CancelledError:
        note(f"the {state.kind} continues on {machine.name}: {cancel}")
        raise
    if fields.get("id") != identity or "status" not in fields:
        what = f"the {state.kind} of {state.instance} ended without a result: it was killed, or the node restarted"
        raise MachineError(what, where=machine.name, hint="run the command again")
    return fields


async def _ask(machine: Runner, verb: str, directory: str, wait_s: float = 0, program: str = "") -> Fields:
    argv = ["sh", "-ec", CLIENT, "supervisor", verb, directory, f"{wait_s:g}", *long_work.PYTHON]
    return read_fields((await machine.run(argv, stdin=program.encode())).stdout)


def _directory(paths: InstancePaths, lane: str) -> str:
    return f"{DIRECTORY}/{paths.version}-{paths.instance}{lane and f'@{lane}'}"


def _make_job(work: Work) -> Job:
    identity, instance = secrets.token_hex(3), work.paths.instance
    limit = (MAX_RATE.get() or 0) if work.is_transfer else 0
    labels = {"id": identity, "key": work.key, "kind": work.kind, "instance": instance, "limit": str(limit)}
    unit = re.sub(r"[^A-Za-z0-9_]", "-", f"tuchanka-{work.kind}-{instance}-{identity}")
    steps = [([*map(str, step.argv)], step.stdin, step.user, step.cleanup) for step in work.commands]
    rate = limit if work.throttled else 0
    return Job(
        labels, unit, steps, work.program, work.counter, work.total_bytes, rate, work.server, paced(work.still_s)
    )
