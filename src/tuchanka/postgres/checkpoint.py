"""A checkpoint that may take as long as the checkpointer makes progress."""

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.long_work import SERVER_STILL_S, psql_long


async def checkpoint(machine: Runner, paths: InstancePaths, port: int) -> None:
    """Run ``CHECKPOINT``, which is a restartpoint on a standby.

    Raises:
        DeadlineExceeded: the checkpointer has written nothing for ``SERVER_STILL_S``.
    """
    what = "the checkpoint"
    await psql_long(
        machine,
        port,
        "checkpoint;\n",
        what=what,
        programs=paths.programs,
        sockets=paths.sockets,
        still_s=SERVER_STILL_S,
    )
