"""Asks the running servers of a deployment how much WAL a crash would have to replay."""

import json
from typing import Any

from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.node.postgres.psql import as_owner, command
from tuchanka.postgres.crash_recovery import QUESTIONS, CrashRecovery, predict_recoveries
from tuchanka.postgres.readiness import together
from tuchanka.topology.instance import Instance

ASK_S = 15.0


async def read_recoveries(deployment: Deployment, instance: Instance) -> dict[str, CrashRecovery | None]:
    """Return node → the WAL and time that a crash recovery would need now; None for a server that does not answer."""
    paths = instance.paths
    psql = command(instance.port, programs=paths.programs, sockets=paths.sockets)
    statements = "".join(f"{together({name: sql})};" for name, sql in QUESTIONS.items()).encode()

    async def ask(node: str) -> tuple[str, dict[str, Any]]:
        argv = ["sh", "-c", f'{as_owner(paths)} "$@"', "ask", *psql]
        done = await deployment.machine(node).run(argv, stdin=statements, timeout=ASK_S, check=False)
        lines = (line for line in done.stdout.splitlines() if line.startswith("{"))
        return node, {name: fact for line in lines for name, fact in json.loads(line).items()}

    answers, _ = await apart(*map(ask, instance.nodes))
    predicted = {recovery.node: recovery for recovery in predict_recoveries(dict(answers))}
    return {node: predicted.get(node) for node in instance.nodes}
