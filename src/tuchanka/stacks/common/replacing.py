"""Changes files on the nodes of an adopted cluster, and keeps what was there."""

from collections.abc import Mapping
from pathlib import Path

from tuchanka.base.files import File
from tuchanka.base.quoting import with_variables
from tuchanka.machines.base import Node
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.node.postgres.psql import AS_POSTGRES

REPLACE = Path(__file__).with_name("replace_files.sh").read_text(encoding="utf-8")
STAGED = "/run/tuchanka-staged"
REPLACE_S = 300
# Arguments: the directory, the copy's name in it, and the command that prints the content.
KEEP = 'umask 077; install -d -m 700 "$0"; copy=$0/$1; shift; mkdir -p "${copy%/*}"; "$@" > "$copy"; sync -d "$copy"'


async def replace_files(
    machine: Node, files: Mapping[str, File | None], kept: str, *, before: str = "", after: str = ""
) -> None:
    """Write the files, or remove those that are ``None``, between two shell scripts.

    The node completes all of that even if the caller is killed.
    """
    await machine.run(["rm", "-rf", STAGED])
    if staged := {f"{STAGED}{path}": file for path, file in files.items() if file}:
        await machine.put(staged)
    script = with_variables(
        f"umask 022\n{before}\n{REPLACE}{after}\n", staged=STAGED, kept=kept, paths=" ".join(files)
    )
    await run_to_its_end(machine, "the replacement of files", script, [], REPLACE_S)


async def keep_output(machine: Node, kept: str, name: str, *command: str) -> None:
    """Keep what a command prints. It may contain secrets, so it stays on the node, and only root can read it."""
    await machine.run(["sh", "-ec", KEEP, kept, name, *command])


async def keep_file_of_postgres(machine: Node, kept: str, path: str) -> None:
    """Keep a file from a directory of postgres, where root follows no link."""
    await keep_output(machine, kept, path.lstrip("/"), *AS_POSTGRES.split(), "cat", path)
