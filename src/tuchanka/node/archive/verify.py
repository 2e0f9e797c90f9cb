"""Verifies the checksums of all files in an archive."""

import re

from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Runner
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.contents import must_answer
from tuchanka.node.postgres.long_work import run_long


async def verify_files(machine: Runner, node: str, instance: str) -> tuple[str, ...]:
    """Have every file in the store read and compared with its hash; return a line for each thing that is wrong.

    Raises:
        DeploymentError: it could not be done.
    """
    if not (await must_answer(machine, node, instance)).exists:
        return ()
    command = pgbackrest.command(instance, "--output=text", "--verbose", "verify")
    done = await run_long(machine, command, user="postgres", what="the verification", check=False)
    if not done.stdout.strip():
        raise DeploymentError(
            f"the archive of {instance} can't be verified: {pgbackrest.reason(done.stderr)}",
            hint="run 'tuchanka archive status' for details",
        )
    return damaged(done.stdout)


def damaged(text: str) -> tuple[str, ...]:
    """Return what a report of ``verify`` finds wrong, a line each: counts other than 0 belong to the line before."""
    found, about = [], ""
    for line in map(str.strip, text.splitlines()):
        if re.search(r": [1-9]\d*(,|$)", line) and line.startswith("missing:"):
            found.append(f"{about}: {line}")
        elif line.startswith(("archiveId:", "backup:")):
            about = line.partition(",")[0]
    if not found and not re.search(r"^\s*status: ok$", text, re.MULTILINE):
        found.append(f"pgbackrest verify: {' '.join(text.split())[:200]}")
    return tuple(found)
