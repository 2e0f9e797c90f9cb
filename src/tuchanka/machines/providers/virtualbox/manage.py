"""Asks VirtualBox, through VBoxManage 7.1 or newer, and reads what it answers."""

import re
from collections.abc import Sequence

from tuchanka.base.child_environment import make_environment
from tuchanka.base.errors import MachineError
from tuchanka.base.runner import Completed
from tuchanka.base.waiting import paced
from tuchanka.machines import programs
from tuchanka.machines.providers.host import search_path

PROGRAM = "VBoxManage"
ABSENT = "install VirtualBox; see 'tuchanka doctor'"
ASK_S = 60.0
UNKNOWN = "Could not find a registered machine"
NO_SNAPSHOTS = "does not have any snapshots"
# name="value", "name"="value" or name=value.
SETTING = re.compile(r'^"?([^"=]+)"?=(?:"(.*)"|(.*))$', re.MULTILINE)


def environment() -> dict[str, str]:
    """Return the user's own environment, with messages in English: VirtualBox keeps its settings in the home."""
    return make_environment(PATH=search_path(), LC_ALL="C.UTF-8")


def complaint(output: str) -> str:
    """Return the first error in what VBoxManage wrote; the others say where in its source that happened."""
    errors = re.findall(r"^VBoxManage: error: (.*)$", output, re.MULTILINE)
    return errors[0] if errors else (output.strip().splitlines() or ["no output"])[-1]


async def manage(*words: str, seconds: float = ASK_S) -> str:
    """Run a command of VBoxManage and return what it wrote; it is killed with its caller.

    Raises:
        HostError: there is no VBoxManage.
        DeadlineExceeded: it had not ended after so many seconds.
        MachineError: it failed.
    """
    command = [PROGRAM, "-q", *words]
    done = await programs.run(command, seconds=paced(seconds), env=environment(), check=False, hint=ABSENT)
    return _answer(words, done)


def ask(*words: str) -> str:
    """Do the same for a question that is answered at once; everything else waits."""
    command = [PROGRAM, "-q", *words]
    done = programs.run_now(command, seconds=paced(ASK_S), env=environment(), check=False, hint=ABSENT)
    return _answer(words, done)


def _answer(words: Sequence[str], done: Completed) -> str:
    if done.status:
        raise MachineError(complaint(done.stdout + done.stderr), where=f"{PROGRAM} {' '.join(words)}"[:80])
    return done.stdout + done.stderr


async def info(machine: str) -> dict[str, str]:
    """Return what VirtualBox knows about a machine; nothing, where it knows none of the name."""
    try:
        return settings(await manage("showvminfo", machine, "--machinereadable"))
    except MachineError as error:
        if UNKNOWN in error.what:
            return {}
        raise


def taken(machine: str) -> tuple[str, ...]:
    """Return the names of a machine's snapshots, oldest first; none, where VirtualBox knows no such machine."""
    try:
        return snapshots(ask("snapshot", machine, "list", "--machinereadable"))
    except MachineError as error:
        if UNKNOWN in error.what or NO_SNAPSHOTS in error.what:
            return ()
        raise


def settings(text: str) -> dict[str, str]:
    """Return name → value of what VBoxManage writes with ``--machinereadable``. Pure."""
    return {name: quoted or plain for name, quoted, plain in SETTING.findall(text)}


def snapshots(text: str) -> tuple[str, ...]:
    """Return the names of the snapshots in such a text, oldest first. Pure; ours have no branches."""
    found = {name: value for name, value in settings(text).items() if re.fullmatch(r"SnapshotName(-1)*", name)}
    return tuple(found[name] for name in sorted(found, key=len))


def names(text: str) -> tuple[str, ...]:
    """Return the names of the machines in what ``list vms`` writes. Pure."""
    return tuple(re.findall(r'^"(.*)" \{[0-9a-f-]+\}$', text, re.MULTILINE))


def adapters(text: str) -> dict[str, str]:
    """Return the address → name of the host-only adapters in what ``list hostonlyifs`` writes. Pure."""
    blocks = [dict(re.findall(r"^(\w+): +(\S+)$", block, re.MULTILINE)) for block in text.split("\n\n")]
    return {block["IPAddress"]: block["Name"] for block in blocks if "IPAddress" in block}
