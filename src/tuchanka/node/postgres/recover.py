"""Lets data of a crashed primary recover as a standby, outside the cluster.

PAF takes such data for a primary that failed there. Beside a new primary it then can neither demote nor stop it, and
the node is fenced for that.
"""

import contextlib

from tuchanka.base.errors import TuchankaError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.long_work import wait_for_servers

WITHOUT_STREAMING = "-c primary_conninfo="
"""A standby receives a new timeline's first segment from its beginning. If the server stops meanwhile, the partial
file hides the WAL of the old timeline, and every later start fails."""
WITHOUT_LOGINS = "-c hot_standby=off"
"""A hot standby may never accept a login without its primary, and needs the primary's ``max_connections``."""
UNTIL_RECOVERED = """\
until LC_ALL=C "$0/pg_controldata" "$1" | grep -q 'in archive recovery'; do {runs} || exit; sleep 0.1; done"""


async def is_standby(machine: Runner, paths: InstancePaths) -> bool:
    """Say whether the data directory would start as a standby."""
    return not (await machine.run(["test", "-e", f"{paths.data}/standby.signal"], check=False)).status


async def make_standby(machine: Runner, paths: InstancePaths) -> None:
    """Make sure that the server starts as a standby, also by hand and after a power cut."""
    await machine.run(["touch", f"{paths.data}/standby.signal"], user="postgres")
    await machine.run(["sync", paths.data], user="postgres")


async def recover(machine: Runner, paths: InstancePaths) -> None:
    """Start the server as a standby, wait until its crash recovery has ended, and stop it; it is never promoted.

    A checkpoint of its own, as after any other recovery, would part it from the primary's timeline.

    Raises:
        CommandFailed, DeadlineExceeded: the recovery has failed.
    """
    await make_standby(machine, paths)
    await pg_ctl.stop(machine, paths, check=False)  # one that an interrupted recovery left
    try:
        await pg_ctl.start(machine, paths, settings=f"{WITHOUT_STREAMING} {WITHOUT_LOGINS}")
        wait = ["sh", "-c", UNTIL_RECOVERED.format(runs=pg_ctl.runs(paths.data)), paths.programs, paths.data]
        await wait_for_servers(machine, wait, [paths.data], what=f"the crash recovery of {paths.instance}")
    except TuchankaError:
        with contextlib.suppress(TuchankaError):
            await pg_ctl.stop(machine, paths)
        raise
    await pg_ctl.stop(machine, paths)
