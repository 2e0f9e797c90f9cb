"""A checkpoint that may take as long as the checkpointer makes progress."""

import shlex

from tuchanka.instance_paths import InstancePaths
from tuchanka.machines.base import Runner
from tuchanka.postgres.psql import psql
from tuchanka.waiting import UNLIMITED_S, while_progressing

STILL_S = 300.0
"""The checkpointer writes nothing while the kernel flushes one file for it."""


async def checkpoint(machine: Runner, paths: InstancePaths, port: int) -> None:
    """Run ``CHECKPOINT``, which is a restartpoint on a standby.

    Raises:
        DeadlineExceeded: the checkpointer has written nothing for ``STILL_S``.
    """
    postmaster = f"$(head -n 1 {shlex.quote(paths.data)}/postmaster.pid)"
    written = f"grep ^wchar /proc/$(pgrep -P {postmaster} -f ': checkpointer')/io"

    async def count_written() -> int:
        said = (await machine.run(["sh", "-c", written, "checkpointer"], check=False)).stdout
        return int(said.partition(" ")[2] or 0)

    work = psql(machine, port, "checkpoint;\n", programs=paths.programs, timeout=UNLIMITED_S)
    await while_progressing(work, count_written, still_s=STILL_S, what=f"the checkpoint on {machine.name}")
