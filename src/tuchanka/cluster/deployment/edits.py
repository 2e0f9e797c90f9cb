"""Changes one file on a machine so that the change outlives a power loss, and keeps the machine's record true."""

from collections.abc import Sequence

from tuchanka.base.files import File
from tuchanka.cluster.deployment.record import RECORD, digest, read_digests
from tuchanka.machines.base import Node

NEW = ".tuchanka-new"
RENAME = f'sync -d "$1{NEW}"; mv -T "$1{NEW}" "$1"; sync "${{1%/*}}"\n'
ADD_TO_RECORD = f'[ ! -e {RECORD} ] || {{ echo "$2" >> {RECORD}; sync {RECORD}; }}\n'
"""The arguments of both scripts: the file, and its line for the record."""
# Arguments: the file, and the command. Prints the hashes before and after.
FILTER = f"""\
cp -p --remove-destination "$1" "$1{NEW}"
(shift; "$@") < "$1" > "$1{NEW}"
sha256sum "$1" "$1{NEW}" | cut -d ' ' -f 1
"""


async def read_text(machine: Node, path: str) -> str:
    """Return the content of a text file in one of root's directories."""
    return (await machine.get(path)).decode()


async def replace_file(machine: Node, path: str, file: File, line: str = "") -> None:
    """Replace a file in one of root's directories in one step, and add a line to the record."""
    await machine.put({path + NEW: file})
    await machine.run(["sh", "-ec", RENAME + (ADD_TO_RECORD if line else ""), "replace", path, line])


def record_line(path: str, text: str) -> str:
    """Return the line that records this text as tuchanka's own."""
    return f"{digest(text)}  {path}"


async def edit_file(machine: Node, path: str, was: str, text: str) -> None:
    """Give one of root's files another text. A file that was changed by hand stays known as such."""
    if text != was:
        is_ours = await _is_recorded(machine, path, digest(was))
        await replace_file(machine, path, File(text), record_line(path, text) if is_ours else "")


async def filter_file(machine: Node, path: str, command: Sequence[str], *, user: str, recorded_as: str) -> None:
    """Do the same by a command that reads the old text and writes the new one, as the file's owner.

    The text, which may have secrets, stays on the machine. ``recorded_as`` is the path that it was rendered for.
    """
    was, now = (await machine.run(["sh", "-ec", FILTER + RENAME, "filter", path, *command], user=user)).stdout.split()
    if await _is_recorded(machine, recorded_as, was):
        await machine.run(["sh", "-ec", ADD_TO_RECORD, "record", path, f"{now}  {recorded_as}"])


async def _is_recorded(machine: Node, path: str, hashed: str) -> bool:
    return read_digests((await machine.run(["cat", RECORD], check=False)).stdout).get(path) == hashed
