"""What daemons have said while a command failed goes into its log: systemctl and the stacks don't pass that on."""

import asyncio
import math
import time
from collections.abc import Iterator
from contextlib import contextmanager

from tuchanka.base.errors import CommandFailed, TuchankaError
from tuchanka.base.system_paths import PATHS
from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines import logbook

READ_S = 5.0
# Each gets the seconds that the command has taken. What a daemon repeats is shown once, and warnings stand apart, so
# that they aren't in the middle of a long journal, which the log leaves out.
ONCE = """awk '{ line = $0; $1 = $2 = $3 = $4 = $5 = "" } !seen[$0]++ { print line }'"""
SCRIPTS = {
    "journal": f'journalctl --quiet --since="-$1s" --lines=5000 | {ONCE}',
    "warnings": f'journalctl --quiet --since="-$1s" --lines=5000 --priority=warning | {ONCE}',
    "server-logs": f'find {PATHS.logs} -name "*.log" -newermt "$1 seconds ago" -exec tail -v -n 30 {{}} +',
}


@contextmanager
def log_causes(deployment: Deployment) -> Iterator[None]:
    """When something fails in here, read the journals of the machines that took part."""
    began = time.monotonic()
    try:
        yield
    except TuchankaError as error:
        if logbook.may_explain(error):
            if isinstance(error, CommandFailed):  # a session that stays open is in no log otherwise
                logbook.log(error.where, ["failure"], time.monotonic(), error.status, error.output.encode())
            asyncio.run(_read_journals(deployment, math.ceil(time.monotonic() - began + READ_S)))
        raise


async def _read_journals(deployment: Deployment, seconds: int) -> None:
    # To run them is to log them, also where a machine is off or silent.
    await apart(
        *(
            deployment.machine(machine.name).run(
                ["sh", "-c", script, name, str(seconds)], timeout=READ_S, check=False
            )
            for machine in deployment.topology.machines
            if machine.name in logbook.machines()
            for name, script in SCRIPTS.items()
        )
    )
